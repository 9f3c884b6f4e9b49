"""Takes OTLP over HTTP, decodes it by OpenTelemetry's definitions, and prints a line of JSON for each span."""
import gzip
import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


class Collector(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self):
        assert (self.path, self.headers["Key"], self.headers["Content-Encoding"]) == ("/v1/traces", "secret", "gzip")
        body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
        for process in ExportTraceServiceRequest.FromString(body).resource_spans:
            resource = {pair.key: pair.value.string_value for pair in process.resource.attributes}
            for span in process.scope_spans[0].spans:
                assert 0 < span.start_time_unix_nano <= span.end_time_unix_nano
                ids = {"trace": span.trace_id.hex(), "id": span.span_id.hex(), "parent": span.parent_span_id.hex()}
                title = f"{resource['service.instance.id']} {span.SpanKind.Name(span.kind)} {span.name}"
                print(json.dumps({**ids, "title": title, "all": f"{resource} {span}"}), flush=True)
        self.do_GET()


host, port = sys.argv[1].split(":")
HTTPServer((host, int(port)), Collector).serve_forever()
