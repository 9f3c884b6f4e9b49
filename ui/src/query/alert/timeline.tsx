import type { Episode } from '../../alerts/episodes';
import { sharedLabelNames } from '../../alerts/rules-response';
import type { Labels } from '../../api/types';
import { LabelList } from '../../components/label-list';
import { formatCount } from '../../format/number';
import { formatDateTime } from '../../format/time';

interface TimelineProps {
  /** Newest first. */
  episodes: Episode[];
  /** Those of the rule. */
  hiddenLabels: Labels;
  startMs: number;
  endMs: number;
}

/** Further alerts share the last lane. */
const LANES_MAX = 6;

/** A lane for each alert, with the times in which it is pending and firing. */
export function Timeline({ episodes, hiddenLabels, startMs, endMs }: TimelineProps) {
  const byLabels = new Map<string, Episode[]>();
  for (const episode of episodes) {
    const key = JSON.stringify(episode.labels);
    byLabels.set(key, [...(byLabels.get(key) ?? []), episode]);
  }
  const lanes = [...byLabels.values()];
  const others = lanes.length > LANES_MAX ? lanes.splice(LANES_MAX - 1) : [];
  const percent = (ms: number) => (100 * Math.min(Math.max(ms - startMs, 0), endMs - startMs)) / (endMs - startMs);
  const place = (fromMs: number, toMs: number) => ({
    left: `${percent(fromMs)}%`,
    width: `${percent(toMs) - percent(fromMs)}%`,
  });
  const strip = (lane: Episode[]) => (
    <div class="strip" role="img" aria-label={formatCount(lane.length, 'episode')}>
      {lane.map(({ startsAt, activeAt = startsAt, endsAt }) => {
        const firedMs = Date.parse(startsAt);
        const until = endsAt ? formatDateTime(Date.parse(endsAt)) : 'the end';
        return (
          <>
            <i class="pending" title="Pending" style={place(Date.parse(activeAt), firedMs)} />
            <i
              class="firing"
              title={`Firing from ${formatDateTime(firedMs)} to ${until}`}
              style={place(firedMs, endsAt ? Date.parse(endsAt) : endMs)}
            />
          </>
        );
      })}
    </div>
  );
  return (
    <div class="timeline">
      {lanes.map((lane) => (
        <>
          <LabelList labels={lane[0].labels} hide={sharedLabelNames(hiddenLabels)} />
          {strip(lane)}
        </>
      ))}
      {others.length > 0 && (
        <>
          <span class="labels">{formatCount(others.length, 'other alert')}</span>
          {strip(others.flat())}
        </>
      )}
    </div>
  );
}
