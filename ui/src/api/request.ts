// Requests to the API. All pages lie one level deep, so relative addresses work behind every path prefix.
import { headersFor } from './credentials';

/** Decides which words the page uses for a failure. */
export type FailureKind = 'unreachable' | 'starting' | 'rejected' | 'denied' | 'missing' | 'timeout' | 'failed';

export class ApiError extends Error {
  constructor(
    readonly kind: FailureKind,
    message: string,
    readonly status = 0,
  ) {
    super(message);
  }

  /** The server as a whole is away. */
  get passes(): boolean {
    return this.kind === 'unreachable' || this.kind === 'starting';
  }

  /** The same request may succeed later. */
  get isTransient(): boolean {
    return this.passes || this.kind === 'failed';
  }

  /** The server refuses the credentials, the tenant or the request. Asking again does not help. */
  get isFinal(): boolean {
    return this.kind === 'denied' || this.status === 400;
  }
}

export function noResponse(): ApiError {
  return new ApiError('unreachable', 'Narthex is not responding.');
}

export interface ApiResponse<T> {
  data: T;
  warnings: string[];
  infos: string[];
  durationMs: number;
}

export type Params = Record<string, string | number | undefined>;

/** Marks a query that the page asks by itself. The server leaves it out of the slowest and most frequent. */
export const BACKGROUND = { 'X-Narthex-Background': 'true' };

/** Long expressions do not fit into an address. */
const SENT_AS_FORM = /^(query|query_range|query_exemplars|series|labels|explain|format_query|preview)$/;

/** The page looks up series and labels only by itself, which is no use of their metrics. */
const LOOKUPS = /^(series$|labels$|label\/)/;

/** During an outage the page must go on working, and it shows the warnings. */
const PARTIAL = /^(query$|query_range$|series$|labels$|label\/|preview$|episodes$|changes$)/;

export async function request<T>(
  path: string,
  params: Params = {},
  signal?: AbortSignal,
  moreHeaders?: Record<string, string>,
): Promise<ApiResponse<T>> {
  const began = performance.now();
  const form = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value !== undefined && value !== '') form.set(name, String(value));
  }
  if (PARTIAL.test(path)) form.set('partial_response', 'true');
  const address = `api/v1/${path}`;
  const headers = { ...headersFor(path), ...(LOOKUPS.test(path) && BACKGROUND), ...moreHeaders };
  // The browser's cache knows a response by its address, which is the same for all tenants.
  const response = SENT_AS_FORM.test(path)
    ? await send(address, { method: 'POST', body: form, signal, headers })
    : await send(form.size ? `${address}?${form}` : address, { signal, headers, cache: 'no-store' });
  return { ...(await readEnvelope<T>(response)), durationMs: performance.now() - began };
}

/** Of a request without a signal. Whoever passes a signal also ends the request. */
const TIMEOUT_MS = 30e3;

/** `fetch`, with a lost connection as an `ApiError`. */
export function send(address: string, options: RequestInit): Promise<Response> {
  return fetch(address, { ...options, signal: options.signal ?? AbortSignal.timeout(TIMEOUT_MS) }).catch(rethrowAsLost);
}

/** An aborted request still throws what `fetch` throws. */
function rethrowAsLost(error: Error): never {
  throw error.name === 'AbortError' ? error : noResponse();
}

interface Envelope<T> {
  status: 'success' | 'error';
  data: T;
  warnings?: string[];
  infos?: string[];
  error?: string;
  errorType?: string;
}

export async function readEnvelope<T>(response: Response): Promise<Omit<ApiResponse<T>, 'durationMs'>> {
  const text = await response.text().catch(rethrowAsLost);
  const envelope = parseEnvelope<T>(text);
  if (envelope?.status === 'success') {
    return { data: envelope.data, warnings: envelope.warnings ?? [], infos: envelope.infos ?? [] };
  }
  throw failureOf(response.status, envelope, text);
}

function parseEnvelope<T>(text: string): Envelope<T> | undefined {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

function failureOf(status: number, envelope: Envelope<unknown> | undefined, text: string): ApiError {
  const message = envelope?.error ?? text.trim().slice(0, 400);
  if (status === 503 && !envelope) return new ApiError('starting', 'Narthex is starting.', status);
  if (status === 502 || status === 504) return new ApiError('unreachable', noResponse().message, status);
  if (status === 404) return new ApiError('missing', message, status);
  if (envelope?.errorType === 'timeout') return new ApiError('timeout', message, status);
  if (envelope?.error && (status === 401 || status === 403)) return new ApiError('denied', message, status);
  if (status === 200) return new ApiError('failed', 'The response is incomplete, or not from Narthex.', status);
  // 499: somebody has cancelled the query.
  const kind = [400, 413, 422, 499].includes(status) ? 'rejected' : 'failed';
  const isText = message && !message.startsWith('<');
  return new ApiError(kind, isText ? message : `The server responded with status ${status}.`, status);
}
