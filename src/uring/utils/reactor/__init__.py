"""Extensions to Twisted's reactor and sockets, shared by the peer protocol and the APIs.

Start with ``fair_share.py``, which divides the reactor's time among clients.  This is the only
package that uses private APIs of Twisted and autobahn, so check it first after upgrading either.
"""
