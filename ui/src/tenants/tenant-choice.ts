// Which tenants a page shows, by its address and by what the server allows.

/** What `status/tenants` answers. */
export interface TenantsStatus {
  enabled: boolean;
  operator: boolean;
  default: string;
  tenants: { name: string; rights: string[] }[];
}

/** The server reads no more in one query. */
export const CHOSEN_MAX = 100;

const byName = new Intl.Collator('en', { numeric: true }).compare;

/** The names in `a|b`, sorted and unique. */
export function parseTenants(text: string): string[] {
  return [...new Set(text.split('|').filter(Boolean))].sort(byName);
}

export function readableTenants({ tenants }: TenantsStatus): string[] {
  return tenants.flatMap(({ name, rights }) => (rights.includes('read') ? name : [])).sort(byName);
}

/** The tenants that the address names, else the default tenant, else the first that may be read. */
export function chooseTenants(status: TenantsStatus, named: string[]): string[] {
  if (named.length) return named;
  const readable = readableTenants(status);
  return readable.includes(status.default) ? [status.default] : readable.slice(0, 1);
}

/** Undefined for the tenant that the credentials have without a header. A gateway that adds one then finds no other. */
export function tenantHeaderOf(status: TenantsStatus, chosen: string[]): string | undefined {
  const implied = status.operator ? [status.default] : status.tenants.map(({ name }) => name);
  const isImplied = implied.length === 1 && chosen.length === 1 && implied[0] === chosen[0];
  // Valid names stay as they are. Others must fit into a header, so that the server can say what is wrong with them.
  return isImplied ? undefined : chosen.map(encodeURIComponent).join('|') || undefined;
}
