"""A shop that takes made-up orders, and sends its metrics by OTLP with the OpenTelemetry SDK.

The usual OTEL_* variables configure it. `shop.py N` takes N orders quickly and ends; without N it takes one per second.
"""

import itertools
import sys
import time

from opentelemetry import metrics
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader

provider = MeterProvider(metric_readers=[PeriodicExportingMetricReader(OTLPMetricExporter())])
meter = provider.get_meter("shop")
orders = meter.create_counter("shop.orders", unit="{order}", description="Orders that were taken.")
duration = meter.create_histogram(
    "shop.checkout.duration",
    unit="s",
    description="Time for a checkout.",
    explicit_bucket_boundaries_advisory=[0.25, 0.5, 1],
)
meter.create_observable_gauge("shop.stock", [lambda _: [metrics.Observation(42, {"item.kind": "book"})]])

count = int(sys.argv[1]) if len(sys.argv) > 1 else None
for n in itertools.islice(itertools.count(), count):
    payment = {"payment.method": "invoice" if n % 4 == 0 else "card"}
    orders.add(1, payment)
    duration.record((n % 10 + 1) / 8, payment)
    time.sleep(1 if count is None else 0.001)
provider.shutdown()
