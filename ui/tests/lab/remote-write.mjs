// Sends samples by remote write 1.0.

/** `series` is a list of `[labels, value, timeMs]`; without a time, for this moment. Returns the response. */
export function remoteWrite(api, series, headers = {}) {
  const request = Buffer.concat(series.map((one) => field(1, encodeSeries(...one))));
  return fetch(`${api}/api/v1/write`, {
    method: 'POST',
    headers: { 'content-type': 'application/x-protobuf', 'content-encoding': 'snappy', ...headers },
    body: asSnappyLiteral(request),
  });
}

function encodeSeries(labels, value, timeMs = Date.now()) {
  const encodeLabel = (name) => Buffer.concat([field(1, Buffer.from(name)), field(2, Buffer.from(labels[name]))]);
  const double = Buffer.alloc(8);
  double.writeDoubleLE(value);
  const sample = Buffer.from([0x09, ...double, 0x10, ...varint(timeMs)]);
  const names = Object.keys(labels).sort();
  return Buffer.concat([...names.map((name) => field(1, encodeLabel(name))), field(2, sample)]);
}

/** A length-delimited field of protobuf. */
function field(number, bytes) {
  return Buffer.concat([Buffer.from([(number << 3) | 2, ...varint(bytes.length)]), bytes]);
}

function varint(number) {
  return number < 128 ? [number] : [(number % 128) + 128, ...varint(Math.floor(number / 128))];
}

/** Snappy without compression: one literal, whose length takes four bytes. */
function asSnappyLiteral(bytes) {
  const length = Buffer.alloc(4);
  length.writeUInt32LE(bytes.length - 1);
  return Buffer.concat([Buffer.from([...varint(bytes.length), 63 << 2]), length, bytes]);
}
