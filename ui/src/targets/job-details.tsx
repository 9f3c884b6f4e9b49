import { link } from '../app/address';
import { Note } from '../components/note';
import { labelFilter } from '../components/text-filter';
import { formatCount, formatInteger } from '../format/number';
import { TargetRows } from './target-rows';
import { countRefused, isDown, type JobStatus, type Target } from './targets-response';

export interface Job {
  name: string;
  targets: Target[];
  downCount: number;
  droppedCount: number;
  /** Absent if no scraper has reported the job. */
  status?: JobStatus;
}

const rank = (target: Target) => (isDown(target) ? 0 : countRefused(target) ? 1 : 2);

/** What has become of the targets that discovery found. */
export function JobDetails({ job: { name, targets, droppedCount, status } }: { job: Job }) {
  return (
    <>
      {status?.discoveryErrors.map((error) => (
        <Note key={error} tone="bad">
          <bdi>{error}</bdi>
        </Note>
      ))}
      <p class="quiet">
        {status &&
          `Discovery has found ${formatCount(status.found, 'target')}${status.isDiscovering ? ' so far' : ''}. `}
        {droppedCount > 0 && (
          <a href={link('targets', { show: 'dropped', search: labelFilter({ job: name }) })}>
            Relabeling has dropped {formatInteger(droppedCount)}.
          </a>
        )}
      </p>
      {status && status.refused > 0 && (
        <Note tone="bad">
          <b>{formatCount(status.refused, 'target')} cannot be scraped.</b>
          {status.refusedExamples.map(({ source, error }, index) => (
            <div key={index}>
              <code>{error}</code> <bdi class="quiet">(group {source})</bdi>
            </div>
          ))}
          {status.refused > status.refusedExamples.length &&
            `And ${formatInteger(status.refused - status.refusedExamples.length)} more.`}
        </Note>
      )}
      {targets.length > 0 && <TargetRows targets={targets.toSorted((a, b) => rank(a) - rank(b))} />}
    </>
  );
}
