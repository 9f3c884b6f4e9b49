import { useState } from 'preact/hooks';
import type { Labels } from '../api/types';
import { useApi } from '../api/use-api';
import { Failure } from '../components/failure';
import { LabelList } from '../components/label-list';
import { State } from '../components/state';
import { keyOfTarget, type Target, type TargetsResponse } from './targets-response';

interface RelabelRule {
  action: string;
  source_labels?: string[];
  regex?: string;
  target_label?: string;
}

interface RelabelStep {
  rule: RelabelRule;
  output: Labels;
  keep: boolean;
}

/** How the rules of its job made the labels of a target. Asked for when it is opened. */
export function ActiveTargetRelabeling({ target }: { target: Target }) {
  const [isOpen, setIsOpen] = useState(false);
  return (
    <details class="relabeling" onToggle={(event) => setIsOpen(event.currentTarget.open)}>
      <summary>Relabeling</summary>
      {isOpen && <DiscoveredTarget target={target} />}
    </details>
  );
}

/** The list of targets comes without discovered labels, which are most of its size. */
function DiscoveredTarget({ target }: { target: Target }) {
  const params = { state: 'active', scrapePool: target.scrapePool };
  const { response, error } = useApi<TargetsResponse>('targets', { params, kind: 'costly' });
  if (!response) return error ? <Failure error={error} subject="discovered labels" /> : null;
  const key = keyOfTarget(target);
  const discovered = response.data.activeTargets.find((other) => keyOfTarget(other) === key)?.discoveredLabels;
  return discovered ? <Relabeling pool={target.scrapePool} discovered={discovered} /> : null;
}

export function Relabeling({ pool, discovered }: { pool: string; discovered: Labels }) {
  const { response, error } = useApi<{ steps: RelabelStep[] }>('targets/relabel_steps', {
    params: { scrapePool: pool, labels: JSON.stringify(discovered) },
  });
  const steps = response?.data.steps;
  return (
    <>
      <p class="quiet">Discovered labels</p>
      <LabelList labels={discovered} />
      {error && !steps && <Failure error={error} subject="relabeling steps" />}
      {steps && !steps.length && <p class="quiet">The job has no relabeling rules.</p>}
      {steps && steps.length > 0 && (
        <ol>
          {steps.map((step, index) => (
            <li key={index}>
              <code>{describeRule(step.rule)}</code>{' '}
              {/* The API also has `keep: false` for all rules after the one that drops the target. */}
              {index > 0 && !steps[index - 1].keep ? (
                <span class="quiet">not reached</span>
              ) : (
                <Changes step={step} before={index ? steps[index - 1].output : discovered} />
              )}
            </li>
          ))}
        </ol>
      )}
    </>
  );
}

const MATCHES_ALL = '(.*)';

function describeRule({ action, source_labels, regex, target_label }: RelabelRule): string {
  const words = [action];
  if (source_labels?.length) words.push(source_labels.join(', '));
  if (regex && regex !== MATCHES_ALL) words.push(`=~ ${regex}`);
  if (target_label) words.push(`→ ${target_label}`);
  return words.join(' ');
}

/** Only the labels that a rule changed. */
function Changes({ step: { keep, output }, before }: { step: RelabelStep; before: Labels }) {
  if (!keep) return <State tone="warn">drops the target</State>;
  const names = new Set([...Object.keys(before), ...Object.keys(output)]);
  const changed = [...names].filter((name) => before[name] !== output[name]);
  if (!changed.length) return <span class="quiet">no change</span>;
  return (
    <span class="labels">
      {changed.map((name) => (
        <span key={name}>
          <i>{name}</i> {before[name] !== undefined && <del>{before[name]}</del>}{' '}
          {output[name] !== undefined && <ins>{output[name]}</ins>}
        </span>
      ))}
    </span>
  );
}
