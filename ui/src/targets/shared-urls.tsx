import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { formatCount, formatInteger } from '../format/number';
import { TargetRows } from './target-rows';
import { groupBy, type Target } from './targets-response';

/** Jobs that all scrape the same URLs. */
interface Overlap {
  jobs: string[];
  urlCount: number;
  /** Those of one URL are neighbours. */
  targets: Target[];
}

/** The largest first. */
function overlapsOf(targets: Target[]): Overlap[] {
  const shared = [...groupBy(targets, (target) => target.scrapeUrl).values()]
    .map((ofUrl) => ({ ofUrl, jobs: [...new Set(ofUrl.map((target) => target.scrapePool))].sort() }))
    .filter(({ jobs }) => jobs.length > 1);
  return [...groupBy(shared, ({ jobs }) => JSON.stringify(jobs)).values()]
    .map((urls) => ({ jobs: urls[0].jobs, urlCount: urls.length, targets: urls.flatMap(({ ofUrl }) => ofUrl) }))
    .sort((a, b) => b.urlCount - a.urlCount);
}

/** Points out URLs that several jobs scrape. */
export function SharedUrls({ targets }: { targets: Target[] }) {
  const overlaps = overlapsOf(targets);
  if (!overlaps.length) return null;
  const urlCount = overlaps.reduce((sum, overlap) => sum + overlap.urlCount, 0);
  return (
    <>
      <h2>Scraped twice</h2>
      <Note tone="warn">
        {formatCount(urlCount, 'URL is', 'URLs are')} scraped by more than one job, so sums over all jobs may be too
        high. Unless the jobs keep different series, drop these targets from all jobs but one.
      </Note>
      <Rows
        name="Jobs with the same URLs"
        parameter="open_jobs"
        rows={overlaps}
        columns={COLUMNS}
        keyOf={({ jobs }) => JSON.stringify(jobs)}
        detail={(overlap) => <TargetRows targets={overlap.targets} showsJob />}
      />
    </>
  );
}

const COLUMNS: Column<Overlap>[] = [
  { id: 'jobs', head: 'jobs', width: '1fr', cell: ({ jobs }) => <bdi>{jobs.join(', ')}</bdi> },
  { id: 'urls', head: 'URLs', width: '60px', alignRight: true, cell: ({ urlCount }) => formatInteger(urlCount) },
];
