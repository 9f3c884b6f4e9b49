import http from 'node:http';

/** Passes a request on to the server at `target`, and ends it there when the browser ends it here. */
export function forward(target, request, response, path) {
  const { host, hostname, port } = new URL(target);
  const options = { hostname, port, path, method: request.method, headers: { ...request.headers, host } };
  const forwarded = http.request(options, (answer) => {
    response.writeHead(answer.statusCode, answer.headers);
    answer.pipe(response);
  });
  forwarded.on('error', () => (response.headersSent ? response.destroy() : response.writeHead(502).end()));
  response.on('close', () => forwarded.destroy());
  request.pipe(forwarded);
}

/** The server at `target` below a path, as behind a proxy that takes the path away and sets `headers`. */
export async function startReverseProxy(target, prefix, headers = {}) {
  const server = http.createServer((request, response) => {
    Object.assign(request.headers, headers);
    if (request.url.startsWith(`${prefix}/`)) forward(target, request, response, request.url.slice(prefix.length));
    else response.writeHead(404).end();
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  return server;
}
