"""The reactor and its sockets, as peers and the APIs share them.

Start with ``fair_share.py``, which divides the reactor's time among clients.  This is the only
package that uses private parts of Twisted and autobahn, so check it first after an upgrade of them.
"""
