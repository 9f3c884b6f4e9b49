// The words for the kinds of errors and refusals that the server reports.
import type { Target } from './targets-response';

export interface Cause {
  name: string;
  /** What it means, and what to do. */
  advice: string;
}

const CAUSES: Record<string, [name: string, advice: string]> = {
  lookup: ['Name not resolved', 'DNS does not know this name, or does not respond.'],
  connectionRefused: [
    'Connection refused',
    'The host is reachable, but nothing listens on this port. Is the exporter running?',
  ],
  unreachable: ['Unreachable', 'There is no route to this address from here.'],
  timeout: ['Timeout', 'The target took longer than the scrape timeout, or a firewall drops the packets.'],
  tls: ['TLS error', 'The certificate or the TLS settings do not fit: see scheme and tls_config.'],
  proxy: ['Proxy error', 'The proxy cannot be reached, or does not connect to the target: see proxy_url.'],
  connection: ['Broken connection', 'The target closed the connection early, or does not speak HTTP on this port.'],
  credentials: ['No credentials', 'Narthex cannot get the credentials or headers for its request, and sent none.'],
  accessDenied: [
    'Access denied',
    'The target rejects the request: see authorization or basic_auth in the configuration.',
  ],
  notFound: ['Not found (404)', 'The target has no metrics at this path: see metrics_path in the configuration.'],
  webPage: ['No metrics', 'The target responded with HTML or XML, such as a login page: see metrics_path.'],
  contentType: [
    'Unknown format',
    'The Content-Type names no format of metrics. If the response has metrics, set fallback_scrape_protocol.',
  ],
  invalidLine: [
    'Invalid line',
    'A line breaks the format, so no sample of the response is stored. Correct the exporter.',
  ],
  invalidSeries: [
    'Invalid labels',
    'A series has invalid labels, so no sample is stored. Correct the exporter or metric_relabel_configs.',
  ],
  invalidBody: ['Invalid response', 'The response is incomplete or corrupt, so none of its samples is stored.'],
  limit: ['Limit exceeded', 'No sample is stored until the limit below is kept or raised.'],
  memory: ['No memory', 'The scraper has no memory for this response: see --memory.limit.'],
  nodeDown: ['Node down', 'The only node that reaches this target is down.'],
};

const NAME_LENGTH_MAX = 80;

/** What targets share: one cause often takes down many. An error of another kind stands for itself, without advice. */
export function causeOf({ lastError, details }: Pick<Target, 'lastError' | 'details'>): Cause {
  const known = CAUSES[details?.lastErrorKind ?? ''];
  if (known) return { name: known[0], advice: known[1] };
  if (details?.lastErrorKind === 'httpStatus') {
    const code = parseInt(lastError.replace('server returned HTTP status', ''));
    return { name: `HTTP error ${code}`, advice: 'The target responded with an error.' };
  }
  return { name: withoutUrl(lastError).slice(0, NAME_LENGTH_MAX) || 'Unknown', advice: '' };
}

/** `Get "http://…": dial tcp …` without its beginning, which the row says already. */
export function withoutUrl(error: string): string {
  return error.startsWith('Get "') ? error.slice(error.indexOf('": ') + 3) : error;
}

const REFUSALS: Record<string, string> = {
  duplicate: 'the series already has a value for this time',
  outOfOrder: 'the series has a newer sample',
  tooOld: 'the timestamp is too old',
  tooFarInFuture: 'the timestamp is in the future',
  seriesLimit: 'the series limit is reached',
};

export function describeRefusal(reason = ''): string {
  return REFUSALS[reason] ?? 'see the logs for the reason';
}
