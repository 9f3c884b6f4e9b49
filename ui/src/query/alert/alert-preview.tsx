import { useEffect, useState } from 'preact/hooks';
import { EpisodeRows, type Episode } from '../../alerts/episodes';
import type { Reason } from '../../api/explain';
import { useApi } from '../../api/use-api';
import { CopyButton } from '../../components/copy-button';
import { Note } from '../../components/note';
import { formatDuration, formatElapsed, parseDuration } from '../../format/duration';
import { formatInteger } from '../../format/number';
import type { Answer } from '../answer/answer';
import { Reasons, type FixHandlers } from '../empty/empty';
import { readableWarning } from '../problem';
import { durationOf, groupYaml, ruleFileYaml, type AlertDraft } from './alert-draft';
import { Timeline } from './timeline';

interface Preview {
  /** Seconds. */
  interval: number;
  rules: [{ firings: number; firingSeconds: number; episodes: Episode[]; reasons?: Reason[] }];
}

interface AlertPreviewProps extends FixHandlers {
  answer: Answer;
  draft: AlertDraft;
  /** Undefined ends the preview. */
  onDraft: (draft: AlertDraft | undefined) => void;
}

/** When the expression would have fired as an alert, in the time of its graph. */
export function AlertPreview({
  answer: { expression, start, end, table },
  draft,
  onDraft,
  ...handlers
}: AlertPreviewProps) {
  const params = { group: groupYaml(expression, draft), start, end };
  const { value, previous, error } = useApi<Preview>('preview', { params, kind: 'once' });
  const isRunning = !value && !error;
  // The last response stays until the next one arrives.
  const response = value ?? previous;
  const rule = response?.data.rules[0];
  const duration = (label: string, key: 'forMs' | 'keepFiringForMs' | 'intervalMs', placeholder = '0s') => (
    <DurationField
      label={label}
      ms={draft[key]}
      placeholder={placeholder}
      onChange={(ms) => onDraft({ ...draft, [key]: ms })}
    />
  );
  return (
    <section class="alert-preview" aria-label="Preview of the alert" aria-busy={isRunning}>
      {rule && (
        <Timeline episodes={rule.episodes} hiddenLabels={draft.labels} startMs={start * 1e3} endMs={end * 1e3} />
      )}
      <h2 aria-live="polite">
        {isRunning && <span class="spinner" />}
        {rule ? describeFirings(rule) : error ? 'The alert cannot be tried.' : 'Trying the alert …'}
      </h2>
      {error && <Note tone={error.isTransient ? 'wait' : 'bad'}>{error.message}</Note>}
      {/* An empty answer shows the same reasons below. */}
      {rule?.reasons && !!table?.metrics.length && !isRunning && <Reasons reasons={rule.reasons} {...handlers} />}
      {response?.warnings.map((warning) => (
        <Note key={warning} tone="warn">
          {readableWarning(warning)}
        </Note>
      ))}
      <div class="alert-fields">
        <label>
          Name
          <input
            key={draft.name}
            size={18}
            defaultValue={draft.name}
            onChange={(event) => onDraft({ ...draft, name: event.currentTarget.value.trim() || draft.name })}
          />
        </label>
        {duration('For', 'forMs')}
        {duration('Keep firing for', 'keepFiringForMs')}
        {duration('Interval', 'intervalMs', response ? formatDuration(response.data.interval * 1000) : '')}
        <CopyButton text={() => ruleFileYaml(expression, draft)}>Copy as YAML</CopyButton>
        <button class="link" onClick={() => onDraft(undefined)}>
          Close
        </button>
      </div>
      {rule && rule.firings > rule.episodes.length && (
        <p class="hint">The timeline and the table have the newest {formatInteger(rule.episodes.length)} episodes.</p>
      )}
      {rule && rule.firings > 0 && (
        <EpisodeRows episodes={rule.episodes} hiddenLabels={draft.labels} endMs={end * 1e3} initialCount={5} />
      )}
    </section>
  );
}

function describeFirings({ firings, firingSeconds }: Preview['rules'][0]): string {
  if (!firings) return 'It would not have fired in this time.';
  const times = firings === 1 ? 'once' : `${formatInteger(firings)} times`;
  const length = firingSeconds ? `, for ${formatElapsed(firingSeconds * 1000)}${firings > 1 ? ' in all' : ''}` : '';
  return `It would have fired ${times}${length}.`;
}

interface DurationFieldProps {
  label: string;
  ms?: number;
  placeholder: string;
  onChange: (ms: number | undefined) => void;
}

function DurationField({ label, ms, placeholder, onChange }: DurationFieldProps) {
  const [text, setText] = useState('');
  useEffect(() => setText(durationOf(ms) ?? ''), [ms]);
  const isValid = (text: string) => /^(0[a-z]*)?$/.test(text.trim()) || parseDuration(text) !== undefined;
  const choose = (field: HTMLInputElement) => {
    if (isValid(field.value)) return onChange(parseDuration(field.value));
    field.setCustomValidity('Write a duration, such as 90s, 5m or 1h30m.');
    field.reportValidity();
  };
  return (
    <label>
      {label}
      <input
        size={5}
        value={text}
        placeholder={placeholder}
        onInput={({ currentTarget }) => {
          currentTarget.setCustomValidity('');
          setText(currentTarget.value);
        }}
        onChange={(event) => choose(event.currentTarget)}
      />
    </label>
  );
}
