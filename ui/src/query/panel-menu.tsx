import { useState } from 'preact/hooks';
import { request } from '../api/request';
import { CopyButton } from '../components/copy-button';
import { Menu } from '../components/menu';
import { formatDuration } from '../format/duration';
import { formatInteger } from '../format/number';
import { NEW_ALERT, ruleFileYaml } from './alert/alert-draft';
import type { Answer } from './answer/answer';
import { curlCommands, needsLogin, pointsAsCsv, tableAsCsv } from './copies';
import { parseStep, type Comparison, type Panel, type YAxis } from './panel-address';
import { exportedRows, type ShownRows } from './result/shown-rows';

interface PanelMenuProps {
  panel: Panel;
  answer?: Answer;
  shown?: ShownRows;
  onPanel: (changes: Partial<Panel>) => void;
}

export function PanelMenu({ panel, answer, shown, onPanel }: PanelMenuProps) {
  const { expression } = panel;
  const table = shown?.table;
  const rows = shown ? exportedRows(shown, panel) : [];
  const drawn = answer?.limit ? [answer.limit.left] : [expression, ...panel.joined.filter(Boolean)];
  const [hasLogin, setHasLogin] = useState(false);
  return (
    <Menu title="More" onOpen={() => needsLogin().then(setHasLogin)}>
      {panel.view === 'graph' && (
        <>
          <Switch label="Stacked" isOn={panel.isStacked} onChange={(isStacked) => onPanel({ isStacked })} />
          <StepField panel={panel} onPanel={onPanel} />
          {!panel.isStacked && <YAxisSelect panel={panel} onPanel={onPanel} />}
          <CompareSelect panel={panel} onPanel={onPanel} />
          <Switch label="Exemplars" isOn={panel.showsExemplars} onChange={(on) => onPanel({ showsExemplars: on })} />
        </>
      )}
      <Switch
        label="Explain each part"
        isOn={panel.showsExplanation}
        onChange={(showsExplanation) => onPanel({ showsExplanation })}
      />
      <hr />
      <button class="link" onClick={() => onPanel({ joined: [...panel.joined, ''] })}>
        Add an expression to this {panel.view}
      </button>
      <FormatButton panel={panel} onPanel={onPanel} />
      <hr />
      <CopyButton text={() => location.href}>Copy link</CopyButton>
      <CopyButton text={() => curlCommands(drawn, answer, hasLogin)}>Copy as curl</CopyButton>
      {table && <CopyButton text={() => tableAsCsv(table, rows)}>Copy table as CSV</CopyButton>}
      <CopyButton text={() => ruleFileYaml(expression, panel.alert ?? NEW_ALERT)}>Copy as alerting rule</CopyButton>
      {table?.range && (
        <button class="link" onClick={() => saveCsv(pointsAsCsv(table, rows))}>
          Save points as CSV
        </button>
      )}
      {answer && table && <ExportNote answer={answer} rowCount={rows.length} seriesCount={table.metrics.length} />}
    </Menu>
  );
}

/** In what the exports differ from each other, or from the expression. */
function ExportNote({ answer, rowCount, seriesCount }: { answer: Answer; rowCount: number; seriesCount: number }) {
  const sentences = [
    rowCount < seriesCount &&
      `CSV has the ${formatInteger(rowCount)} series shown; curl returns all ${formatInteger(seriesCount)}.`,
    answer.limit && 'CSV and curl have the whole curve, as the graph does.',
    answer.excursions && 'Points are the values at the steps, without the extremes between them.',
  ].filter(Boolean);
  return sentences.length ? <p class="small">{sentences.join(' ')}</p> : null;
}

/** Time for the browser to begin the download. */
const DOWNLOAD_MS = 60_000;

function saveCsv(parts: string[]) {
  const href = URL.createObjectURL(new Blob(parts, { type: 'text/csv' }));
  Object.assign(document.createElement('a'), { href, download: 'graph.csv' }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_MS);
}

interface SwitchProps {
  label: string;
  isOn: boolean;
  onChange: (isOn: boolean) => void;
}

function Switch({ label, isOn, onChange }: SwitchProps) {
  return (
    <label>
      <input type="checkbox" checked={isOn} onChange={(event) => onChange(event.currentTarget.checked)} /> {label}
    </label>
  );
}

function CompareSelect({ panel, onPanel }: Pick<PanelMenuProps, 'panel' | 'onPanel'>) {
  const choose = (value: string) => onPanel({ compareWith: value ? (value as Comparison) : undefined });
  return (
    <label>
      Compare with{' '}
      <select value={panel.compareWith ?? ''} onChange={(event) => choose(event.currentTarget.value)}>
        <option value="">nothing</option>
        <option value="1h">one hour earlier</option>
        <option value="1d">one day earlier</option>
        <option value="1w">one week earlier</option>
      </select>
    </label>
  );
}

function YAxisSelect({ panel, onPanel }: Pick<PanelMenuProps, 'panel' | 'onPanel'>) {
  return (
    <label>
      Y axis{' '}
      <select value={panel.yAxis} onChange={(event) => onPanel({ yAxis: event.currentTarget.value as YAxis })}>
        <option value="fit">fits the values</option>
        <option value="zero">from zero</option>
        <option value="log">logarithmic</option>
      </select>
    </label>
  );
}

/** Takes seconds or a duration. Without a text, the page chooses. */
function StepField({ panel: { stepSeconds }, onPanel }: Pick<PanelMenuProps, 'panel' | 'onPanel'>) {
  const choose = (field: HTMLInputElement) => {
    const seconds = parseStep(field.value);
    if (seconds || !field.value.trim()) return onPanel({ stepSeconds: seconds });
    field.setCustomValidity('Write seconds or a duration, such as 30, 90s or 5m.');
    field.reportValidity();
  };
  return (
    <label>
      Step{' '}
      <input
        key={stepSeconds}
        size={9}
        placeholder="automatic"
        defaultValue={stepSeconds ? formatDuration(stepSeconds * 1000) : ''}
        onInput={(event) => event.currentTarget.setCustomValidity('')}
        onChange={(event) => choose(event.currentTarget)}
      />
    </label>
  );
}

function FormatButton({ panel: { expression }, onPanel }: Pick<PanelMenuProps, 'panel' | 'onPanel'>) {
  const [refused, setRefused] = useState<string>();
  const format = () =>
    request<string>('format_query', { query: expression }).then(
      ({ data }) => onPanel({ expression: data }),
      () => setRefused(expression),
    );
  return (
    <button class="link" onClick={format}>
      {refused === expression ? 'It cannot be formatted' : 'Format the expression'}
    </button>
  );
}
