import { useApi } from '../api/use-api';
import { link } from '../app/address';
import { Note } from '../components/note';

interface TenantLimits {
  tenant: string;
  series: number;
  /** 0 is none. */
  seriesLimit: number;
  refused: unknown[];
}

/** Tells a tenant that its new series are refused. Only operators see the problems of the server. */
export function LimitNote() {
  const { response } = useApi<{ tenants?: TenantLimits[] }>('status/limits');
  const full = response?.data.tenants?.find(
    ({ series, seriesLimit, refused }) => refused.length > 0 || (seriesLimit > 0 && series >= seriesLimit),
  );
  if (!full) return null;
  return (
    <Note tone="warn">
      Tenant <bdi>{full.tenant}</bdi> has reached a limit: new series are rejected.{' '}
      <a href={link('status')}>Show the limits</a>
    </Note>
  );
}
