import { useState } from 'preact/hooks';
import { queryLink } from '../app/address';
import { ExternalLink } from '../components/external-link';
import { Note } from '../components/note';
import { formatDuration, formatElapsed } from '../format/duration';
import { formatClock } from '../format/time';
import { draftParameters, NEW_ALERT } from '../query/alert/alert-draft';
import { AlertRows } from './alert-rows';
import { Episodes } from './episodes';
import { RuleReasons } from './rule-reasons';
import { isBroken, isTemplate, isUnevaluated, type Rule } from './rules-response';

export function RuleDetails({ rule }: { rule: Rule }) {
  const { query, lastError } = rule;
  const [showsEpisodes, setShowsEpisodes] = useState(false);
  return (
    <>
      {isBroken(rule) && (
        <Note tone="warn">
          <b>This rule cannot be evaluated.</b> {lastError}
        </Note>
      )}
      <RuleReasons rule={rule} />
      <pre class="rule-expression">{query}</pre>
      <Links rule={rule} showsEpisodes={showsEpisodes} onEpisodes={() => setShowsEpisodes(!showsEpisodes)} />
      {showsEpisodes && rule.type === 'alerting' && <Episodes rule={rule} />}
      {rule.type === 'alerting' && rule.alerts.length > 0 && <AlertRows rule={rule} />}
      <p class="quiet">{describeEvaluation(rule)}</p>
    </>
  );
}

interface LinksProps {
  rule: Rule;
  showsEpisodes: boolean;
  onEpisodes: () => void;
}

function Links({ rule, showsEpisodes, onEpisodes }: LinksProps) {
  const graph = queryLink(rule.query, { range_input: '3h' });
  const tryOut = (
    <a class="chip" href={previewLink(rule)}>
      Try as an alert
    </a>
  );
  if (rule.type === 'recording') {
    return (
      <p>
        <a class="chip" href={graph}>
          Graph
        </a>
        <a class="chip" href={queryLink(rule.name, { range_input: '3h' })}>
          Recorded series
        </a>
        {tryOut}
      </p>
    );
  }
  const runbook = runbookOf(rule);
  return (
    <p>
      <a class="chip" href={graph}>
        Graph with its limit
      </a>
      <button class="chip" aria-expanded={showsEpisodes} onClick={onEpisodes}>
        When did it fire?
      </button>
      {tryOut}
      {runbook && (
        <ExternalLink class="chip" url={runbook}>
          Runbook
        </ExternalLink>
      )}
    </p>
  );
}

/** A short interval gets a shorter range, so that the preview is quick. */
function previewLink(rule: Rule): string {
  const intervalMs = rule.group.interval * 1000;
  const draft =
    rule.type === 'recording'
      ? NEW_ALERT
      : {
          name: rule.name,
          forMs: rule.duration * 1000,
          keepFiringForMs: rule.keepFiringFor * 1000,
          labels: rule.labels ?? {},
          annotations: rule.annotations,
        };
  const range = intervalMs >= 15e3 ? '1w' : intervalMs >= 5e3 ? '1d' : '3h';
  return queryLink(rule.query, { range_input: range, ...draftParameters({ ...draft, intervalMs }) });
}

/** Undefined if it differs between the alerts, which then have their own buttons. */
function runbookOf({ alerts, annotations }: Rule & { type: 'alerting' }): string | undefined {
  const all = alerts.length ? alerts.map((alert) => alert.annotations) : [annotations];
  const [url, ...others] = new Set(all.map(({ runbook_url }) => runbook_url));
  return url && !others.length && !isTemplate(url) ? url : undefined;
}

function describeEvaluation(rule: Rule): string {
  const { group, lastEvaluation, evaluationTime } = rule;
  const sentences: string[] = [];
  if (rule.type === 'alerting') {
    sentences.push(rule.duration ? `Fires after ${formatDuration(rule.duration * 1000)}.` : 'Fires immediately.');
    if (rule.keepFiringFor) sentences.push(`Keeps firing for ${formatDuration(rule.keepFiringFor * 1000)}.`);
  }
  const last = isUnevaluated(rule)
    ? ''
    : `, last at ${formatClock(Date.parse(lastEvaluation))} in ${formatElapsed(evaluationTime * 1000)}`;
  sentences.push(
    `Evaluated every ${formatDuration(group.interval * 1000)}${last}${group.ruler ? ` by ${group.ruler}` : ''}.`,
  );
  sentences.push(`Group ${group.name}, file ${group.file}.`);
  return sentences.join(' ');
}
