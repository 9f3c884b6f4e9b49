// Which tenants a page shows, by its address and by what the server allows.

/** What `status/tenants` answers. */
export interface TenantsStatus {
  enabled: boolean;
  operator: boolean;
  canReadAll?: boolean;
  /** The request has no credentials, and may use the default tenant. */
  anonymous?: boolean;
  default: string;
  tenants: { name: string; rights: string[] }[];
}

/** The server reads no more in one query. */
export const CHOSEN_MAX = 100;

/** Stands for all tenants, in the address and in the header. */
export const ALL_TENANTS = '@all';

export function isAllTenants(chosen: string[]): boolean {
  return chosen.length === 1 && chosen[0] === ALL_TENANTS;
}

const byName = new Intl.Collator('en', { numeric: true }).compare;

/** The names in `a|b`, sorted and unique. */
export function parseTenants(text: string): string[] {
  return [...new Set(text.split('|').filter(Boolean))].sort(byName);
}

export function readableTenants({ tenants }: TenantsStatus): string[] {
  return tenants.flatMap(({ name, rights }) => (rights.includes('read') ? name : [])).sort(byName);
}

/** The tenants that the address names. Without any, an operator gets one tenant, and others get all of theirs. */
export function chooseTenants(status: TenantsStatus, named: string[]): string[] {
  if (named.length) return named;
  const readable = readableTenants(status);
  if (!status.operator) return readable;
  return readable.includes(status.default) ? [status.default] : readable.slice(0, 1);
}

/** Valid names stay as they are. Others must fit into a header, so that the server can say what is wrong with them. */
export function tenantHeaderOf(chosen: string[]): string | undefined {
  if (isAllTenants(chosen)) return ALL_TENANTS;
  return chosen.map(encodeURIComponent).join('|') || undefined;
}

/** Why the chosen tenants cannot be shown, if `status` is the answer to a request that names them. */
export function refusalOf(status: TenantsStatus, chosen: string[]): string | undefined {
  const readable = readableTenants(status);
  if (!readable.length && !status.operator) {
    return status.tenants.length
      ? 'This token lacks the “read” permission.'
      : 'This server needs a token or a password.';
  }
  if (!chosen.length) return 'This server needs a token.';
  if (isAllTenants(chosen))
    return status.canReadAll ? undefined : 'Only an authenticated operator can read all tenants.';
  if (chosen.length > CHOSEN_MAX) return `A query reads at most ${CHOSEN_MAX} tenants.`;
  if (!status.operator) {
    const isReplaced = readable.join('|') !== chosen.join('|');
    return isReplaced ? `A gateway sets the tenants of all requests: ${readable.join(', ')}.` : undefined;
  }
  const refused = chosen.find((name) => !readable.includes(name));
  if (refused === undefined) return undefined;
  const exists = status.tenants.some(({ name }) => name === refused);
  return exists ? `The tenant ${refused} needs a token.` : `The tenant ${refused} is not in the tenants file.`;
}

/** Why the server has responded with `status` to a request that names the chosen tenants. */
export function describeDenial(status: number, { chosen, token }: { chosen: string[]; token?: string }): string {
  if (chosen.length > CHOSEN_MAX) return `A query reads at most ${CHOSEN_MAX} tenants.`;
  const names = chosen.join(', ');
  const tenants = `${chosen.length > 1 ? 'all of the tenants' : 'the tenant'} ${names}`;
  if (status === 400) return `This link has an invalid tenant name: ${names}.`;
  if (token) return `The token of this tab cannot read ${tenants}.`;
  return status === 401 ? `You need a token to read ${tenants}.` : `The server does not know ${tenants}.`;
}
