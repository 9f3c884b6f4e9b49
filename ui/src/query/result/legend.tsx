import { Choice } from '../../components/choice';
import { FilterField } from '../../components/filter-field';
import { LabelList } from '../../components/label-list';
import { labelName } from '../../format/labels';
import { formatInteger } from '../../format/number';
import { enclose } from '../../promql/enclose';
import { EXPRESSION_LABEL } from '../answer/joined';
import type { SeriesTable } from '../answer/series-table';
import type { ChartContent } from '../chart/drawing';
import type { Selection } from './selection';

interface LegendProps {
  table: SeriesTable;
  expression: string;
  /** The kind of graph that the page chose; bands and heatmaps can be switched to lines. */
  chosenKind: ChartContent['kind'];
  asLines: boolean;
  onAsLines: (asLines: boolean) => void;
  selection: Selection;
  filter: string;
  onFilter: (filter: string) => void;
  onAsk: (expression: string) => void;
}

const FILTER_SERIES_MIN = 10;

/** Between the graph and the table: what all series share, and what can be done with them. */
export function Legend(props: LegendProps) {
  const { table, expression, chosenKind, asLines, selection } = props;
  const seriesCount = table.metrics.length;
  const kindName = { states: 'State', heatmap: 'Heatmap', lines: undefined, stack: undefined }[chosenKind];
  return (
    <div class="legend">
      {seriesCount > 1 && Object.keys(table.commonLabels).length > 0 && (
        <p class="common-labels">
          <span class="quiet">Common labels</span> <LabelList labels={table.commonLabels} />
        </p>
      )}
      <Aggregations table={table} expression={expression} onAsk={props.onAsk} />
      <span class="space" />
      {kindName && (
        <Choice
          name="Kind of graph"
          value={asLines ? 'lines' : 'chosen'}
          options={[
            { id: 'chosen', label: kindName },
            { id: 'lines', label: 'Lines' },
          ]}
          onChange={(kind) => props.onAsLines(kind === 'lines')}
        />
      )}
      {selection.keys.size > 0 && <SelectionBar selection={selection} />}
      {(seriesCount > FILTER_SERIES_MIN || props.filter !== '') && (
        <FilterField
          name={`Filter ${formatInteger(seriesCount)} series`}
          value={props.filter}
          onChange={props.onFilter}
        />
      )}
    </div>
  );
}

function SelectionBar({ selection }: { selection: Selection }) {
  return (
    <span class="selection">
      {selection.keys.size} selected{' '}
      <label>
        <input
          type="checkbox"
          checked={selection.isExclusive}
          onChange={(event) => selection.setExclusive(event.currentTarget.checked)}
        />{' '}
        Hide others
      </label>{' '}
      <button class="link" onClick={selection.clear}>
        Clear
      </button>
    </span>
  );
}

interface AggregationsProps {
  table: SeriesTable;
  expression: string;
  onAsk: (expression: string) => void;
}

const LABELS_MAX = 6;
const SERIES_MIN = 4;
/** Sums of these mean something; of other values, averages do. */
const SUMMABLE = /rate\(|increase\(|count/;

/** Wraps the expression into a sum or an average by one of the labels. */
function Aggregations({ table, expression, onAsk }: AggregationsProps) {
  const seriesCount = table.metrics.length;
  const labels = table.differingLabels
    .filter(
      ({ name, valueCount }) => valueCount > 1 && valueCount < seriesCount && name !== '__name__' && name !== 'le',
    )
    .slice(0, LABELS_MAX);
  const isJoined = EXPRESSION_LABEL in table.metrics[0];
  if (!labels.length || seriesCount < SERIES_MIN || isJoined) return null;
  const aggregation = SUMMABLE.test(expression) ? 'sum' : 'avg';
  return (
    <p class="aggregations">
      <span class="quiet">{aggregation === 'sum' ? 'Sum by' : 'Average by'}</span>{' '}
      {labels.map(({ name, valueCount }) => (
        <button
          key={name}
          class="chip"
          onClick={() => onAsk(`${aggregation} by (${labelName(name)}) ${enclose(expression)}`)}
        >
          {name} <small>{formatInteger(valueCount)}</small>
        </button>
      ))}
    </p>
  );
}
