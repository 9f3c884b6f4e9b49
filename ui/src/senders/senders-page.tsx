import { useMemo } from 'preact/hooks';
import { useApi } from '../api/use-api';
import { link, replaceAddress, useSearch } from '../app/address';
import { useBadgeCount } from '../app/badge-counts';
import { Failure } from '../components/failure';
import { FilterField } from '../components/filter-field';
import { Headline } from '../components/headline';
import { textFilter } from '../components/text-filter';
import { formatCount, formatInteger } from '../format/number';
import { useMayBeBlind } from '../problems/problems';
import { ConnectionRows, stateWordOf } from './connection-rows';
import { countOverdue, isOverdue, withUnknownSites, type Senders } from './senders-response';
import { SiteRows } from './site-rows';

/** Who writes to Narthex, who has stopped, and who is refused. */
export function SendersPage() {
  const filter = useSearch().get('search') ?? '';
  const { response, error } = useApi<Senders>('status/senders');
  const mayBeBlind = useMayBeBlind(response?.warnings);
  const all = useMemo(() => response && withUnknownSites(response.data), [response]);
  const shown = useMemo(() => all && filterSenders(all, filter), [all, filter]);
  useBadgeCount('senders', response && countOverdue(response.data));
  if (!response || !all || !shown) return error ? <Failure error={error} subject="senders" /> : <div class="blank" />;

  const isIncomplete = Boolean(response.warnings?.length);
  if (!all.sites.length && !all.connections.length)
    return isIncomplete ? <Headline tone="warn">No sender is known.</Headline> : <FirstSender />;
  return (
    <>
      <SendersHeadline senders={all} isIncomplete={mayBeBlind} />
      <div class="tools">
        <FilterField
          name="Filter by label, address, token or state"
          value={filter}
          onChange={(search) => replaceAddress(link('senders', { search }))}
        />
      </div>
      <ListHeading name="Sites" shown={shown.sites.length} total={all.sites.length} />
      {shown.sites.length > 0 && <SiteRows sites={shown.sites} />}
      {!all.sites.length && all.siteLabels.length > 0 && (
        <p class="hint">
          Narthex notices when a site falls silent. To make a sender a site, let it send <code>up</code>, and give it
          one of these <code>external_labels</code>: {all.siteLabels.join(', ')}.
        </p>
      )}
      <ListHeading name="Connections" shown={shown.connections.length} total={all.connections.length} />
      {shown.connections.length > 0 && <ConnectionRows connections={shown.connections} />}
      <p class="hint">
        A connection is all requests with one address, user agent and token. It is listed for an hour, or until its node
        restarts. Behind a proxy, the address is the proxy’s.
      </p>
    </>
  );
}

function filterSenders(senders: Senders, filter: string): Senders {
  const matches = textFilter(filter);
  return {
    ...senders,
    sites: senders.sites.filter(({ labels, state }) => matches([], labels, { state })),
    connections: senders.connections.filter(({ state, address, userAgent, token, refusals, lastRefusal, nodes }) =>
      matches(
        [userAgent, lastRefusal?.message, ...Object.keys(refusals), ...nodes],
        { state, address, token },
        { state: stateWordOf(state) },
      ),
    ),
  };
}

function ListHeading({ name, shown, total }: { name: string; shown: number; total: number }) {
  return (
    <h2>
      {name}{' '}
      <span class="quiet">
        {shown < total && `${formatInteger(shown)} of `}
        {formatInteger(total)}
      </span>
    </h2>
  );
}

/** The worst finding is the headline, and the others follow it. */
function SendersHeadline({
  senders: { sites, connections },
  isIncomplete,
}: {
  senders: Senders;
  isIncomplete: boolean;
}) {
  const live = sites.filter(({ state }) => state !== 'ended' && state !== 'unknown').length;
  const unknown = sites.filter(({ state }) => state === 'unknown').length;
  const timedOut = connections.filter(({ state }) => state === 'unknown').length;
  const overdue = sites.filter(isOverdue).length;
  const refused = connections.filter(({ state }) => state === 'refused').length;
  const delayed = connections.filter(({ state }) => state === 'delayed').length;
  const active = connections.filter(({ state }) => state !== 'idle' && state !== 'unknown');
  const rate = active.reduce((sum, { samplesPerSecond }) => sum + samplesPerSecond, 0);
  const [first, ...more] = [
    overdue && `${formatInteger(overdue)} of ${formatCount(live, 'site')} ${overdue === 1 ? 'is' : 'are'} overdue.`,
    refused && `Samples of ${formatCount(refused, 'connection')} are rejected.`,
    timedOut && `Writes of ${formatCount(timedOut, 'connection')} time out.`,
    unknown && `The state of ${formatCount(unknown, 'site')} is unknown.`,
    delayed && `${formatCount(delayed, 'connection has', 'connections have')} to retry.`,
    !overdue && live && `${formatCount(live, 'site is', 'sites are')} current.`,
    `${formatCount(active.length, 'connection writes', 'connections write')} ${formatCount(Math.ceil(rate), 'sample')} a second.`,
  ].filter(Boolean);
  const isUncertain = delayed || timedOut || unknown || isIncomplete;
  const tone = overdue || refused ? 'bad' : isUncertain ? 'warn' : live || active.length ? 'ok' : 'none';
  return (
    <Headline tone={tone} more={more.join(' ')}>
      {first}
    </Headline>
  );
}

function FirstSender() {
  const example = `global:
  external_labels: {cluster: eu}
remote_write:
  - url: ${new URL('api/v1/write', location.origin + location.pathname)}
    send_native_histograms: true`;
  return (
    <>
      <Headline tone="none">There are no senders.</Headline>
      <div class="hint">
        To send the samples of a Prometheus here, add this to its configuration:
        <pre class="example">{example}</pre>
      </div>
    </>
  );
}
