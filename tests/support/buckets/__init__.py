"""S3 servers on loopback, and a proxy that disturbs their requests.

Start with ``endpoints.py``.  Always take the ``AWS_`` variables from an ``Endpoint``: without keys,
obstore would ask a cloud's metadata address.  ``servers.py`` starts moto and SeaweedFS,
``proxy.py`` stands in front of them, and ``faults.py`` has what it can do to a request.
"""
