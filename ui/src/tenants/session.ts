// Who uses the page, and for which tenants. Both hold until the page is loaded again: another tenant or token loads it,
// so that no cache, pending request or component can keep data of the previous one.
import { headersFor, setCredentials, type Credentials } from '../api/credentials';
import { poll, type PollState } from '../api/poll';
import { ApiError, readEnvelope, send } from '../api/request';
import { keepTenantsInAddress, tenantsOf } from '../app/address';
import { Observable } from '../app/observable';
import {
  chooseTenants,
  describeDenial,
  isAllTenants,
  parseTenants,
  readableTenants,
  refusalOf,
  tenantHeaderOf,
  type TenantsStatus,
} from './tenant-choice';
import { readToken } from './token';

export interface Session extends Credentials {
  hasTenants: boolean;
  /** The tenants that can be chosen. */
  readable: string[];
  canReadAll?: boolean;
  chosen: string[];
  /** Whether only the default tenant is chosen, or tenants are off. */
  isDefault: boolean;
  /** Why no data of tenants can be shown. */
  refusal?: string;
}

const ASK_EVERY_MS = 15e3;

const WITHOUT_TENANTS: Session = { hasTenants: false, isOperator: true, readable: [], chosen: [], isDefault: true };

/** Undefined until the server has answered. No other request is sent before. */
export const session = new Observable<Session | undefined>(undefined);

/** Why there is no session yet. */
export const sessionError = new Observable<ApiError | undefined>(undefined);

/** Asks until the server refuses, so that the page notices new tenants and a revoked token. */
export function watchSession(): void {
  const token = readToken();
  // The browser's Back button can restore a page that had another token.
  addEventListener('pageshow', () => readToken() !== token && location.reload());
  const named = () => parseTenants(tenantsOf(location.search));
  const onState = ({ value, error }: PollState<Session>) => {
    if (error) {
      // The pages show what works of a server that is starting or broken, unless they might show the wrong tenant.
      if (!session.value && !token && !named().length) adopt(WITHOUT_TENANTS);
      sessionError.set(error);
    } else if (value) {
      adopt(value);
      if (value.refusal) stop();
    }
  };
  const { stop } = poll((signal) => readSession(token, named(), signal), onState, {
    kind: 'probe',
    everyMs: ASK_EVERY_MS,
  });
}

/** What a client without credentials may do with the default tenant. */
const DEFAULT_RIGHTS = ['read', 'write', 'rules', 'admin', 'upload', 'backup'];

export async function readTenantsStatus(
  token?: string,
  tenantHeader?: string,
  options?: RequestInit,
): Promise<TenantsStatus> {
  const headers = headersFor('status/tenants', { token, tenantHeader, isOperator: false });
  const response = await send('api/v1/status/tenants', { ...options, headers, cache: 'no-store' });
  const { data } = await readEnvelope<TenantsStatus>(response);
  return data.anonymous ? { ...data, tenants: [{ name: data.default, rights: DEFAULT_RIGHTS }] } : data;
}

/** The server's 401 would open the browser's password dialog, although a tenant needs a token. */
function readWithoutPrompt(tenantHeader: string | undefined, signal: AbortSignal): Promise<TenantsStatus> {
  return readTenantsStatus(undefined, tenantHeader, { signal, credentials: 'omit', redirect: 'manual' }).catch(
    (error) => {
      if (error instanceof ApiError && error.isFinal) throw error;
      // A gateway may need its cookie.
      return readTenantsStatus(undefined, tenantHeader, { signal });
    },
  );
}

async function readSession(token: string | undefined, named: string[], signal: AbortSignal): Promise<Session> {
  let known: Session = { hasTenants: true, isOperator: false, token, readable: [], chosen: named, isDefault: false };
  try {
    const status = await readTenantsStatus(token, undefined, { signal });
    if (!status.enabled) return WITHOUT_TENANTS;
    const readable = readableTenants(status);
    const chosen = chooseTenants(status, named);
    const tenantHeader = tenantHeaderOf(chosen);
    const isDefault = chosen.length === 1 && chosen[0] === status.default;
    known = {
      ...known,
      isOperator: status.operator,
      canReadAll: status.canReadAll,
      readable,
      chosen,
      isDefault,
      tenantHeader,
    };
    // An operator's list is complete. For others, the server may refuse the header, or a gateway may replace it.
    const isDecided = status.operator || isAllTenants(chosen) || chosen.join('|') === readable.join('|');
    if (isDecided) return { ...known, refusal: refusalOf(status, chosen) };
    const isAnonymous = !token && (status.anonymous || !status.tenants.length);
    const forChosen = await (isAnonymous
      ? readWithoutPrompt(tenantHeader, signal)
      : readTenantsStatus(token, tenantHeader, { signal }));
    return { ...known, refusal: refusalOf(forChosen, chosen) };
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.kind === 'missing') return WITHOUT_TENANTS;
    if (error.isFinal || (token && error.status === 401)) {
      // Only the second request names tenants.
      return { ...known, refusal: known.tenantHeader ? describeDenial(error.status, known) : error.message };
    }
    throw error;
  }
}

function adopt(next: Session): void {
  const before = session.value;
  if (before && identityOf(before) !== identityOf(next)) return location.reload();
  // Equal news render nothing.
  if (JSON.stringify(before) === JSON.stringify(next)) return;
  setCredentials(next);
  keepTenantsInAddress(next.chosen.join('|'));
  session.set(next);
}

function identityOf({ hasTenants, isOperator, chosen, refusal }: Session): string {
  return JSON.stringify([hasTenants, isOperator, chosen, refusal]);
}
