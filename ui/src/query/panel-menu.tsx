import { useState } from 'preact/hooks';
import { request } from '../api/request';
import { CopyButton } from '../components/copy-button';
import { Menu } from '../components/menu';
import { formatDuration, parseDuration } from '../format/duration';
import { NEW_ALERT, ruleFileYaml } from './alert/alert-draft';
import type { Answer } from './answer/answer';
import { curlCommands, needsLogin, pointsAsCsv, tableAsCsv } from './copies';
import type { Comparison, Panel, YAxis } from './panel-address';

interface PanelMenuProps {
  panel: Panel;
  answer?: Answer;
  onPanel: (changes: Partial<Panel>) => void;
}

export function PanelMenu({ panel, answer, onPanel }: PanelMenuProps) {
  const { expression } = panel;
  const table = answer?.table;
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
      <CopyButton text={() => curlCommands([expression, ...panel.joined.filter(Boolean)], answer, hasLogin)}>
        Copy as curl
      </CopyButton>
      {table && <CopyButton text={() => tableAsCsv(table)}>Copy table as CSV</CopyButton>}
      <CopyButton text={() => ruleFileYaml(expression, panel.alert ?? NEW_ALERT)}>Copy as alerting rule</CopyButton>
      {table?.range && (
        <button class="link" onClick={() => saveCsv(pointsAsCsv(table, table.range!.data))}>
          Save points as CSV
        </button>
      )}
    </Menu>
  );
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

/** Takes seconds or a duration. With anything else, the page chooses. */
function StepField({ panel: { stepSeconds }, onPanel }: Pick<PanelMenuProps, 'panel' | 'onPanel'>) {
  const choose = (text: string) => {
    const seconds = (parseDuration(text) ?? Number(text) * 1000) / 1000;
    onPanel({ stepSeconds: seconds > 0 && Number.isFinite(seconds) ? seconds : undefined });
  };
  return (
    <label>
      Step{' '}
      <input
        key={stepSeconds}
        size={9}
        placeholder="automatic"
        defaultValue={stepSeconds ? formatDuration(stepSeconds * 1000) : ''}
        onChange={(event) => choose(event.currentTarget.value)}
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
