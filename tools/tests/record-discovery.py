#!/usr/bin/env python3
"""Lets Prometheus find the targets of mocks in crates/discovery/src/tests/rest/, and writes them into their files.

    unshare -rn sh -c 'ip link set lo up && tools/tests/record-discovery.py PROMETHEUS FILE...'

Each mock is also a proxy that answers by itself. `recorder_exchanges` are requests that only Prometheus sends.
`{keys}` is a folder with made-up keys, from which a `body_file` is read too.
"""
import hashlib, http.server, json, pathlib, socket, ssl, subprocess, sys, tempfile, threading, time
import urllib.parse, urllib.request

# Clients may differ in these parameters.
FREE = ("per_page", "page_size", "order", "order_by", "fields", "pretty")
KEYS = pathlib.Path(__file__).resolve().parents[2] / "fuzz/corpus/cloud_login_keys"


def parts(target):
    url = urllib.parse.urlsplit(target)
    is_default = lambda name, value: (name, value) in (("page", "1"), ("offset", "0")) or value.startswith("unknown_")
    return url.path, sorted(p for p in urllib.parse.parse_qsl(url.query) if p[0] not in FREE and not is_default(*p))


class Mock(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    log_message = lambda *_: None

    def setup(self):
        if not isinstance(self.request, ssl.SSLSocket) and self.request.recv(1, socket.MSG_PEEK) == b"\x16":
            self.request = tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def do_CONNECT(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        Mock(tls.wrap_socket(self.connection, server_side=True), self.client_address, self.server)
        self.close_connection = True

    def do_GET(self):
        case, host = self.server.case, self.headers["Host"]
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if signature := self.headers["X-Ovh-Signature"]:
            keys = [case["sd_config"][name] for name in ("application_secret", "consumer_key")]
            signed = "+".join([*keys, "GET", f"http://{host}{self.path}", "", self.headers["X-Ovh-Timestamp"]])
            assert signature == "$1$" + hashlib.sha1(signed.encode()).hexdigest()
        for exchange in case["exchanges"] + case.get("recorder_exchanges", []):
            if (parts(exchange["request"].split()[1]) == parts(self.path)
                    and all(text in body for text in exchange.get("contains", []))
                    and all(text in str(self.headers).lower() for text in exchange.get("head", []))):
                break
        else:
            print("no exchange for", self.command, self.path, body, self.headers, file=sys.stderr)
            return self.send_error(404)
        content = (KEYS / exchange["body_file"]).read_text() if "body_file" in exchange else exchange["body"]
        text = content if isinstance(content, str) else json.dumps(content)
        # Prometheus follows links to other hosts.
        text = text.replace("127.0.0.1:1/", "{address}/").replace("{address}", host).encode()
        self.send_response(exchange["status"])
        for header in {"Content-Type": "application/json", "Content-Length": len(text), **exchange.get("headers", {})}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(text)

    do_POST = do_GET


def start_mock(file, case):
    """Returns the job for it."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Mock)
    server.case = case
    threading.Thread(target=server.serve_forever, daemon=True).start()
    address = f"127.0.0.1:{server.server_port}"
    entry = json.loads(json.dumps(case["sd_config"]).replace("{address}", address).replace("{keys}", str(KEYS)))
    if entry.get("auth") == "instance_principal":
        environment["OCI_METADATA_BASE_URL"] = f"http://{address}/opc/v2"
    return {"job_name": file.stem, file.stem.split("-")[0] + "_sd_configs": [entry], "relabel_configs": [{"action": "drop"}]}


def write(file, case):
    lines = lambda items: "[\n" + ",\n".join("    " + json.dumps(item) for item in items) + "\n  ]"
    fields = (f'  "{name}": ' + (lines(value) if isinstance(value, list) else json.dumps(value)) for name, value in case.items())
    file.write_text("{\n" + ",\n".join(fields) + "\n}\n")


if [name for _, name in socket.if_nameindex()] != ["lo"]:
    sys.exit("run this in a network namespace with only loopback")
cases = {file: json.loads(file.read_text()) for file in map(pathlib.Path, sys.argv[2:])}
with tempfile.TemporaryDirectory() as folder:
    subprocess.run("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=mock -keyout key -out cert".split(), cwd=folder, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(f"{folder}/cert", f"{folder}/key")
    environment = {"HOME": folder, "AWS_EC2_METADATA_DISABLED": "true"}
    pathlib.Path(folder, "prometheus.yml").write_text(json.dumps({"scrape_configs": [start_mock(*one) for one in cases.items()]}))
    prometheus = subprocess.Popen([pathlib.Path(sys.argv[1]).resolve(), "--log.level=warn"], cwd=folder, env=environment)
    try:
        time.sleep(15)
        response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open("http://127.0.0.1:9090/api/v1/targets")
        found = [target["discoveredLabels"] for target in json.load(response)["data"]["droppedTargets"]]
    finally:
        prometheus.terminate()
        prometheus.wait()
for file, case in cases.items():
    names = ("__address__", "instance") + (("__scheme__", "__metrics_path__") if file.stem == "kuma" else ())
    discovered = lambda labels: {n: v for n, v in labels.items() if n.startswith("__meta_") or n in names}
    # Prometheus lists some nodes of ElastiCache twice, and scrapes them once.
    distinct = {json.dumps(discovered(labels)) for labels in found if labels["job"] == file.stem}
    case["targets"] = [json.loads(target) for target in sorted(distinct)]
    print(file.stem, len(case["targets"]))
    write(file, case)
