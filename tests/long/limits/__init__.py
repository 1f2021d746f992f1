"""The largest legal states and requests on three real nodes: ``tox -e long -- limits``."""
