import { Ago } from '../components/ago';
import { CopyButton } from '../components/copy-button';
import { Markdown, WithCode } from '../components/markdown';
import { State } from '../components/state';
import { formatCount } from '../format/number';
import { ProblemNotes } from '../problems/problem-views';
import { TONES } from '../problems/problems';
import type { Cause } from './cluster-status';

/** One card for each root cause. Notices are collapsed. */
export function CauseCards({ causes }: { causes: Cause[] }) {
  const notices = causes.filter(({ severity }) => severity === 'info');
  const card = (cause: Cause) => <CauseCard key={cause.title + cause.severity} cause={cause} />;
  return (
    <>
      {causes.filter(({ severity }) => severity !== 'info').map(card)}
      {notices.length > 0 && (
        <details class="notices">
          <summary>
            {formatCount(notices.length, 'notice')}: {notices.map(({ title }) => title).join(' · ')}
          </summary>
          {notices.map(card)}
        </details>
      )}
    </>
  );
}

function CauseCard({ cause }: { cause: Cause }) {
  const { title, severity, impacts, advice, commands, runbook, runbookText, problems } = cause;
  return (
    <article class="cause" data-severity={severity} aria-label={title}>
      <header>
        <h2>
          <State tone={TONES[severity]}>{title}</State>
        </h2>
        <span class="quiet small">
          {severity} · began <Ago ms={Math.min(...problems.map(({ since }) => Date.parse(since)))} />
        </span>
      </header>
      <p>
        <WithCode text={impacts.join(' ')} />
      </p>
      <p>
        <b>What to do:</b> <WithCode text={advice} />
      </p>
      {commands.map((command) => (
        <div class="command" key={command}>
          <code>{command}</code>
          <CopyButton text={() => command} />
        </div>
      ))}
      <details class="runbook">
        <summary>Runbook</summary>
        {runbookText && <Markdown text={runbookText} />}
        <p class="quiet small">{runbook}</p>
      </details>
      <details>
        <summary>Details ({formatCount(problems.length, 'problem')})</summary>
        <ProblemNotes list={problems} />
      </details>
    </article>
  );
}
