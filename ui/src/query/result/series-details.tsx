import type { Histogram, Labels } from '../../api/types';
import { changesLink, SCOPES, scopeSelector } from '../../changes/changes-link';
import { CopyButton } from '../../components/copy-button';
import { seriesSelector } from '../../format/labels';
import { formatExact } from '../../format/number';
import { formatReadable } from '../../format/unit';
import { EXPRESSION_LABEL } from '../answer/joined';
import { loadAnalysis } from '../load-analysis';
import type { TimeRange } from '../time-range';
import { BucketRows } from './bucket-rows';

interface SeriesDetailsProps {
  labels: Labels;
  /** To exclude one of these would leave nothing. */
  commonLabels: Labels;
  /** Of the graph, if there is one. */
  range?: TimeRange;
  /** Undefined: the series has ended. */
  value?: number;
  histogram?: Histogram;
  expression: string;
  onAsk: (expression: string) => void;
}

/** Every digit, every label, and the way to more or fewer of them. */
export function SeriesDetails({
  labels: all,
  commonLabels,
  range,
  value,
  histogram,
  expression,
  onAsk,
}: SeriesDetailsProps) {
  const { [EXPRESSION_LABEL]: source = expression, ...labels } = all;
  const narrow = async (label: string, operator: '=' | '!=') => {
    const { narrowByLabel } = await loadAnalysis();
    onAsk(narrowByLabel(expression, label, operator, labels[label]));
  };
  return (
    <>
      <table class="series-details">
        <tbody>
          {Object.entries(labels).map(([name, text]) => (
            <tr key={name}>
              <th>{name === '__name__' ? 'metric' : name}</th>
              <td>
                <bdi>{text}</bdi>
              </td>
              <td class="actions">
                {name !== '__name__' && source === expression && (
                  <>
                    <button class="link" title={`Add ${name}="…" to the expression`} onClick={() => narrow(name, '=')}>
                      Filter
                    </button>
                    {!Object.hasOwn(commonLabels, name) && (
                      <button
                        class="link"
                        title={`Add ${name}!="…" to the expression`}
                        onClick={() => narrow(name, '!=')}
                      >
                        Exclude
                      </button>
                    )}
                  </>
                )}
                {range && SCOPES.includes(name) && (
                  <a class="link" href={changesLink(scopeSelector(labels, name), range)}>
                    What changed?
                  </a>
                )}
              </td>
            </tr>
          ))}
          <tr>
            <th>{histogram ? 'histogram' : 'value'}</th>
            {histogram ? (
              <td>
                count {histogram.count}, sum {histogram.sum}
              </td>
            ) : value === undefined ? (
              <td class="quiet">no value at the end of the range</td>
            ) : (
              <td>
                {formatExact(value)} <span class="quiet">{formatReadable(value, labels.__name__)}</span>
              </td>
            )}
            <td class="actions">
              <CopyButton text={() => seriesSelector(labels)}>Copy series</CopyButton>
            </td>
          </tr>
        </tbody>
      </table>
      {histogram?.buckets && <BucketRows histogram={histogram} />}
    </>
  );
}
