import { useMemo, useState } from 'preact/hooks';
import { address, link, pageOf, replaceAddress, useSearch } from '../app/address';
import { useApi } from '../api/use-api';
import { useBadgeCount } from '../app/badge-counts';
import { Choice } from '../components/choice';
import { Failure } from '../components/failure';
import { FilterField } from '../components/filter-field';
import { Headline } from '../components/headline';
import { Note } from '../components/note';
import { labelFilter, textFilter } from '../components/text-filter';
import { formatCount, formatInteger } from '../format/number';
import { useMayBeBlind } from '../problems/problems';
import { session } from '../tenants/session';
import { DroppedTargets } from './dropped-targets';
import type { Job } from './job-details';
import { causesOf, jobsOf, JobsView } from './jobs-view';
import { causeOf } from './scrape-error';
import { TargetRows } from './target-rows';
import {
  countRefused,
  describeCovering,
  hasFault,
  isDown,
  type Target,
  type TargetsResponse,
} from './targets-response';

type View = 'jobs' | 'down' | 'all' | 'dropped';

/** Which targets are down, and why. */
export function TargetsPage() {
  const { view, filter } = readAddress(useSearch());
  const { response, error } = useApi<TargetsResponse>('targets', {
    params: { state: 'active', discoveredLabels: 'false', details: 'true' },
  });
  const targets = useMemo(() => filterTargets(response?.data.activeTargets ?? [], filter), [response, filter]);
  const jobs = useMemo(() => (response ? jobsOf(response.data) : []), [response]);
  const [droppedMatches, setDroppedMatches] = useState<number>();
  const mayBeBlind = useMayBeBlind(response?.warnings);
  useBadgeCount('targets', response?.data.activeTargets.filter(isDown).length, response?.warnings);
  if (!response) return error ? <Failure error={error} subject="targets" /> : <div class="blank" />;

  const all = response.data.activeTargets;
  const downCount = targets.filter(isDown).length;
  const droppedCount = countDropped(response.data);
  const covering = describeCovering(all);
  const shown = view === 'down' ? targets.filter(isDown) : targets;
  const show = (next: View) => writeAddress(next, next === 'jobs' ? '' : filter);
  return (
    <>
      <TargetsHeadline targets={all} jobs={jobs} mayBeBlind={mayBeBlind} />
      {covering && <Note tone="warn">{covering}</Note>}
      {!jobs.length && !mayBeBlind && <FirstTarget />}
      <div class="tools">
        <Choice<View>
          name="Show"
          value={view}
          options={[
            // This view has no filter.
            { id: 'jobs', label: 'Jobs', count: filter ? undefined : jobs.length },
            { id: 'down', label: 'Down', count: downCount, tone: downCount ? 'bad' : undefined },
            { id: 'all', label: 'All', count: targets.length },
            // Only the open view has the server search the dropped targets, which is costly.
            { id: 'dropped', label: 'Dropped', count: filter ? droppedMatches : droppedCount || undefined },
          ]}
          onChange={show}
        />
        <FilterField
          name="Filter by name, label or error"
          value={filter}
          onChange={(next) => writeAddress(view === 'jobs' ? 'all' : view, next)}
        />
      </div>
      {view === 'jobs' && <JobsView targets={targets} jobs={jobs} />}
      {(view === 'down' || view === 'all') && shown.length > 0 && <TargetRows targets={shown} showsJob />}
      {(view === 'down' || view === 'all') && !shown.length && (
        <Note tone={filter || mayBeBlind ? 'none' : 'ok'}>
          {filter ? `No target matches “${filter}”.` : 'No target is down.'}
        </Note>
      )}
      {view === 'dropped' && (
        <DroppedTargets
          filter={filter}
          total={droppedCount}
          jobs={jobs.map(({ name }) => name)}
          onMatches={setDroppedMatches}
        />
      )}
    </>
  );
}

/** Also reads the addresses of Prometheus: `service-discovery`, `pool`, `scrapePool` and `health=down`. */
function readAddress(search: URLSearchParams): { view: View; filter: string } {
  const job = search.get('pool') ?? search.get('scrapePool');
  const filter = [job && labelFilter({ job }), search.get('search')].filter(Boolean).join(' ');
  const show = search.get('show');
  if (pageOf(address.value) === 'service-discovery') return { view: 'dropped', filter };
  if (show === 'down' || show === 'all' || show === 'dropped') return { view: show, filter };
  if (search.getAll('health').includes('down')) return { view: 'down', filter };
  return { view: filter ? 'all' : 'jobs', filter };
}

function writeAddress(view: View, filter: string): void {
  const isDefault = view === (filter ? 'all' : 'jobs');
  replaceAddress(link('targets', { show: isDefault ? undefined : view, search: filter }));
}

function filterTargets(targets: Target[], filter: string): Target[] {
  if (!filter) return targets;
  const matches = textFilter(filter);
  return targets.filter((target) => {
    const { scrapePool, scrapeUrl, lastError, labels, health } = target;
    const state = health === 'unknown' ? 'pending' : health;
    return matches([scrapeUrl, lastError, lastError && causeOf(target).name], labels, { job: scrapePool, state });
  });
}

/** 0 also where the server was asked for active targets and says nothing of the others. */
function countDropped({ droppedTargetCounts }: TargetsResponse): number {
  return Object.values(droppedTargetCounts ?? {}).reduce((sum, count) => sum + count, 0);
}

function TargetsHeadline({ targets, jobs, mayBeBlind }: { targets: Target[]; jobs: Job[]; mayBeBlind: boolean }) {
  const down = targets.filter(isDown);
  const pendingCount = targets.filter(({ health }) => health === 'unknown').length;
  const pending = pendingCount ? `${formatCount(pendingCount, 'target')} not scraped yet.` : undefined;
  const faults = describeFaults(targets, jobs);
  if (!targets.length && mayBeBlind) return <Headline tone="warn">No target is known.</Headline>;
  if (!targets.length)
    return (
      <Headline tone={faults ? 'warn' : 'none'} more={faults}>
        There are no targets.
      </Headline>
    );
  if (down.length) {
    return (
      <Headline
        tone="bad"
        more={`Most frequent cause: ${causesOf(down)[0].name}. ${faults ?? 'Updates automatically.'}`}
      >
        {formatInteger(down.length)} of {formatCount(targets.length, 'target')} {down.length === 1 ? 'is' : 'are'} down.
      </Headline>
    );
  }
  if (pendingCount === targets.length)
    return (
      <Headline tone="wait" more={faults}>
        No target has been scraped yet.
      </Headline>
    );
  if (mayBeBlind) {
    return (
      <Headline tone="warn" more={faults}>
        {formatCount(targets.length - pendingCount, 'target is', 'targets are')} known to be up.
      </Headline>
    );
  }
  return (
    <Headline tone={faults ? 'warn' : pendingCount ? 'wait' : 'ok'} more={faults ?? pending}>
      {pendingCount || targets.length === 1
        ? `${formatCount(targets.length - pendingCount, 'target is', 'targets are')} up.`
        : `All ${formatInteger(targets.length)} targets are up.`}
    </Headline>
  );
}

/** What is missing although no target is down. */
function describeFaults(targets: Target[], jobs: Job[]): string | undefined {
  const jobCount = jobs.filter(({ status }) => hasFault(status)).length;
  const targetCount = targets.filter(countRefused).length;
  const sentences = [
    jobCount && `${formatCount(jobCount, 'job')} may lack targets.`,
    targetCount && `Samples of ${formatCount(targetCount, 'target')} are rejected.`,
  ];
  return sentences.filter(Boolean).join(' ') || undefined;
}

const EXAMPLE = `scrape_configs:
  - job_name: node
    static_configs:
      - targets: ["localhost:9100"]`;

function FirstTarget() {
  const { isOperator, isDefault } = session.value!;
  if (!isOperator || !isDefault)
    return <p class="hint">Operators give a tenant its jobs, under scrape_jobs in the tenants file.</p>;
  return (
    <div class="hint">
      Add one to the configuration, for example node_exporter on this machine, and reload:
      <pre class="example">{EXAMPLE}</pre>
    </div>
  );
}
