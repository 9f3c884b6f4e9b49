// The token and the tenants that requests carry. The browser or a gateway may add its own.

export interface Credentials {
  token?: string;
  /** `a` or `a|b`. Sent also with a token: if credentials go missing, the server refuses, and shows no other tenant. */
  tenantHeader?: string;
  isOperator: boolean;
}

/** Routes that tell an operator about the whole server. With a tenant in the header, they might refuse. */
const OF_OPERATORS =
  /^(stores|status\/(buildinfo|cluster|config|flags|removals|limits|pairs|problems|queries|runtimeinfo|walreplay))\b/;

let current: Credentials = { isOperator: true };

export function setCredentials(credentials: Credentials): void {
  current = credentials;
}

/** The headers of a request to `path`, which lies below `api/v1/`. */
export function headersFor(path: string, { token, tenantHeader, isOperator } = current): Record<string, string> {
  const headers: Record<string, string> = {};
  if (token) headers.Authorization = `Bearer ${token}`;
  if (tenantHeader && !(isOperator && OF_OPERATORS.test(path))) headers['X-Scope-OrgID'] = tenantHeader;
  return headers;
}
