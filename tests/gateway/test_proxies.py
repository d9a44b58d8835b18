"""The gateway behind nginx and Caddy, which compress its responses and expose some of its paths."""

import subprocess
from contextlib import contextmanager

import pytest

from barnabas.sync import EventStore
from tests.gateway.running import Gateway
from tests.interop import outside
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.processes]

NGINX = """
daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off; client_body_temp_path .; proxy_temp_path .;
  fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  gzip on; gzip_types application/json;
  server {
    listen 127.0.0.1:PORT;
    location /webhooks/ { proxy_pass http://GATEWAY; }
    location /api/ { proxy_pass http://GATEWAY/; }
    location / { return 404; }
  }
}
"""
CADDY = """
{
  admin off
  persist_config off
  auto_https off
}
http://127.0.0.1:PORT {
  bind 127.0.0.1
  encode zstd gzip
  handle /webhooks/* {
    reverse_proxy GATEWAY
  }
  handle_path /api/* {
    reverse_proxy GATEWAY
  }
  handle {
    respond 404
  }
}
"""


@contextmanager
def running(name, gateway, folder):
    port = free_port()
    if name == "nginx":
        program = outside.NGINX.need() / "usr/sbin/nginx"
        text, command = NGINX, [program, "-p", folder, "-c", "conf", "-e", "log"]
    else:
        program = outside.CADDY.need() / "bin/caddy"
        text, command = CADDY, [program, "run", "--adapter=caddyfile", "--config=conf"]
    text = text.replace("PORT", str(port)).replace("GATEWAY", f"127.0.0.1:{gateway.port}")
    (folder / "conf").write_text(text)
    with subprocess.Popen(command, cwd=folder, env={"HOME": str(folder)}) as process:
        try:
            proxy = Gateway(f"http://127.0.0.1:{port}", {"Accept-Encoding": "gzip"})
            eventually(lambda: proxy.get("/api/health").status == 200, ignoring=OSError)
            yield proxy
        finally:
            process.kill()


@pytest.mark.parametrize("name", ["nginx", "caddy"])
def test_conditions_keys_and_prefixes_hold(broker, web, topic, tmp_path, name):
    keys, key = f"/stores/{topic}/keys", "https://shop.example//a"
    with (
        EventStore(topic, bootstrap_servers=broker.bootstrap_servers) as store,
        running(name, web, tmp_path) as proxy,
    ):
        store.append(key, [b'"%b"' % (b"x" * 2_000)], expected=0)
        path = f"/api{keys}?key={key}"
        read = proxy.get(path)
        etag = read.headers["ETag"]
        assert (read.headers["Content-Encoding"], etag == '"1"') == ("gzip", False)
        assert proxy.get(path, {"If-None-Match": etag}).status == 304
        assert proxy.get(path, {"If-Match": etag}).status == 200
        assert [proxy.post(path, b"2", {"If-Match": etag}).status for _ in "12"] == [200, 412]
        assert proxy.get(path, {"If-None-Match": etag}).status == 200
        assert store.read(key).version == 2
        with proxy.events(f"/api/topics/{topic}/events?from=1") as events:
            assert events.take(1)[0]["value"] == 2
        for escape in (
            f"{keys}/x/../../../../webhooks/x",
            f"{keys}/x/%2e%2E/.%2e/../../webhooks/x",
            f"{keys}/x%2F..%2F..%2F..%2F..%2Fwebhooks%2Fx",
            f"{keys.replace('/', '%2F').replace('%2F', '/', 1)}%2F..%2F../../webhooks/x",
        ):
            assert proxy.post(escape, b"1", {"If-Match": '"0"'}).status in (400, 404)
