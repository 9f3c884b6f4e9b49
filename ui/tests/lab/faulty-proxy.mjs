import http from 'node:http';
import { forward } from './reverse-proxy.mjs';

export const FAULTS = {
  cuts: (response) =>
    response.writeHead(200, { 'content-length': 1000 }).write('{"status":"success","da', () => response.destroy()),
  hangs: () => {},
  fails: (response) => response.writeHead(500).end('<html>Internal Server Error</html>'),
};

/** A proxy before `target`. After `fail(fault, route)`, it breaks the responses of the API routes that match. */
export async function startFaultyProxy(target) {
  let broken;
  const server = http.createServer((request, response) => {
    const [, route] = request.url.split('?')[0].split('/api/v1/');
    if (!route || !broken?.route.test(route)) return forward(target, request, response, request.url);
    FAULTS[broken.fault](response);
    if (broken.fault === 'hangs') proxy.hangingIds.add(request.headers['x-request-id']);
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  const proxy = {
    url: `http://127.0.0.1:${server.address().port}/`,
    hangingIds: new Set(),
    fail: (fault, route) => (broken = { fault, route }),
    /** Requests that hang go on hanging. */
    heal: () => (broken = undefined),
    close: () => {
      server.close();
      server.closeAllConnections();
    },
  };
  return proxy;
}
