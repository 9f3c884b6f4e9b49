import { Ago } from '../components/ago';
import { CopyButton } from '../components/copy-button';
import { formatBytes, formatCount, formatInteger } from '../format/number';
import { formatDateTime } from '../format/time';
import { summedLabels, type MetricUsage, type UsedSelector } from './usage-response';

const SOURCES: Record<string, string> = { remoteRead: 'remote read', storeApi: 'StoreAPI' };

/** What reads a metric, what could be saved, and the lines for that. The server writes the lines. */
export function UsageDetails({ metric, sinceMs }: { metric: MetricUsage; sinceMs: number }) {
  const { series, savedSeries, savedBytes, labels, selectors, lines } = metric;
  return (
    <>
      <p>
        {verdict(metric, formatDateTime(sinceMs))}{' '}
        {metric.isSentOn && 'It is sent on by remote_write, and its use there is unknown. '}
        {savedSeries > 0 && (
          <b>
            In old blocks, these lines save {formatInteger(savedSeries)} of {formatCount(series, 'series', 'series')},
            and about {formatBytes(savedBytes)} for each period as long as the time in memory.
          </b>
        )}
      </p>
      {lines.map(({ kind, help, yaml }) => (
        <div key={kind} class="lines">
          <p>
            {help} <CopyButton text={() => yaml} />
          </p>
          <pre class="rule-expression" tabIndex={0}>
            {yaml}
          </pre>
        </div>
      ))}
      {labels.length > 0 && (
        <>
          <h3>Labels</h3>
          <ul class="uses">
            {labels.map(({ name, values, isUsed }) => (
              <li key={name}>
                <bdi class="code">{name}</bdi>{' '}
                <span class="quiet">
                  {isUsed ? 'used' : 'unused'}, {formatCount(values, 'value', 'values')}
                </span>
              </li>
            ))}
          </ul>
        </>
      )}
      {selectors.length > 0 && (
        <>
          <h3>Selectors</h3>
          <SelectorList selectors={selectors} />
        </>
      )}
    </>
  );
}

export function SelectorList({ selectors }: { selectors: UsedSelector[] }) {
  return (
    <ul class="uses">
      {selectors.map(({ selector, source, lastUsed, count, loses }, index) => (
        <li key={index}>
          {selector ? <bdi class="code">{selector}</bdi> : 'A request for several tenants'}{' '}
          <span class="quiet">
            {SOURCES[source] ?? source}, <Ago ms={lastUsed} />, at least {formatCount(count, 'time', 'times')}
          </span>
          {loses.length > 0 && <b> would lose {loses.join(', ')}</b>}
        </li>
      ))}
    </ul>
  );
}

function verdict(metric: MetricUsage, since: string): string {
  const labels = summedLabels(metric);
  if (labels.length) return `Since ${since}, queries have only summed over ${labels.join(', ')}.`;
  if (metric.isPerhapsUsed) return 'No query names it, but the selectors below may need it.';
  if (metric.state === 'used') return 'It is in use, and no label can be summed away.';
  if (metric.state === 'unknown') return 'No use is known, but not all uses are recorded at present.';
  return `Not queried since ${since}.`;
}
