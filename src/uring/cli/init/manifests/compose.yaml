# A uring cluster.  You can edit this file; "uring init --add" only inserts a node.
x-uring-node: &node
${image}
  restart: unless-stopped
  stop_grace_period: 30s
  user: "10001:10001"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment:
    URING_CONFIG: /etc/uring/uring.toml
    # For the uring command in the container.
    URING_ENDPOINTS: https://127.0.0.1:8080
    URING_CA: /etc/uring/ca.pem
  networks:
    default:
      aliases: ${aliases}
  healthcheck:
    test:
      - CMD
      - python
      - -c
      - >-
        import ssl, urllib.request as r;
        tls = r.HTTPSHandler(context=ssl.create_default_context(cafile='/etc/uring/ca.pem'));
        r.build_opener(tls, r.ProxyHandler({})).open('https://127.0.0.1:9080/readyz', timeout=4)
    interval: 5s
    timeout: 5s
    start_period: 2m

services:

volumes:
