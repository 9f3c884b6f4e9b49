import { useEffect, useRef, useState } from 'preact/hooks';
import { Choice } from '../components/choice';
import { Icon } from '../components/icon';
import { Note } from '../components/note';
import { formatClock } from '../format/time';
import { NEW_ALERT } from './alert/alert-draft';
import { AlertPreview } from './alert/alert-preview';
import { FiringNote } from './alert/firing-note';
import type { RuleFirings } from './alert/firings';
import { AnswerFacts } from './answer-facts';
import { ExpressionError, type Answer } from './answer/answer';
import { useAnswer } from './answer/use-answer';
import { ExpressionField, type ExpressionFieldHandle } from './editor/expression-field';
import { addToHistory } from './editor/expression-history';
import { Empty, type FixHandlers } from './empty/empty';
import { Explanation } from './explain/explanation';
import { JoinedField } from './joined-field';
import { OtherResult } from './other-result';
import type { Panel } from './panel-address';
import { PanelMenu } from './panel-menu';
import { findMistake, Problem, readableWarning } from './problem';
import { Result } from './result/result';
import { useShownRows, type ShownRows } from './result/shown-rows';
import type { TimeRange } from './time-range';

interface PanelViewProps {
  panel: Panel;
  range: TimeRange;
  /** The rules with this expression, if the link of an alert was followed. */
  firings?: RuleFirings[];
  /** Asks again when it changes. */
  run: number;
  takesFocus: boolean;
  onPanel: (changes: Partial<Panel>) => void;
  onRange: (range: TimeRange) => void;
  onRunAgain: () => void;
  onStop: () => void;
  onRemove?: () => void;
}

const finePointer = matchMedia('(pointer: fine)');

/** An expression with its answer. */
export function PanelView(props: PanelViewProps) {
  const { panel, range, run, onPanel } = props;
  const { expression } = panel;
  const box = useRef<HTMLElement>(null);
  const field = useRef<ExpressionFieldHandle>(null);
  const [text, setText] = useState(expression);
  const state = useAnswer({ panel, range, run, width: () => box.current!.clientWidth });
  const { answer, running, error, isStopped } = state;

  const shown = useShownRows(answer, panel, props.firings);

  const failed = error instanceof ExpressionError ? error.expression : expression;
  useEffect(
    () => field.current?.mark(error && failed === expression ? findMistake(error, expression) : undefined),
    [error],
  );

  const mend = (next: string) =>
    onPanel(
      failed === expression
        ? { expression: next }
        : { joined: panel.joined.map((one) => (one === failed ? next : one)) },
    );

  const awaitsGraph = panel.view === 'graph' && running && !answer?.table?.range;

  const stop = () => {
    state.stop();
    props.onStop();
  };
  const runAgain = () => {
    state.resume();
    props.onRunAgain();
  };
  const submit = (next: string) => {
    if (next) addToHistory(next);
    if (next === expression) runAgain();
    else onPanel({ expression: next });
  };

  return (
    <section class="panel" ref={box} aria-label={expression || 'Expression'}>
      <div class="ask">
        <ExpressionField
          expression={expression}
          takesFocus={props.takesFocus && finePointer.matches}
          onChange={setText}
          onRun={submit}
          handle={field}
        />
        {running ? (
          <button class="run" onClick={stop}>
            Stop
          </button>
        ) : (
          <button class="run main" onClick={() => submit(text.trim())}>
            Run
          </button>
        )}
        {props.onRemove && (
          <button class="square" aria-label="Remove this expression" onClick={props.onRemove}>
            <Icon name="close" />
          </button>
        )}
      </div>
      {panel.joined.map((joined, index) => (
        <JoinedField
          key={index}
          expression={joined}
          onRun={(next) => (next === joined ? runAgain() : onPanel({ joined: panel.joined.with(index, next) }))}
          onRemove={() => onPanel({ joined: panel.joined.toSpliced(index, 1) })}
        />
      ))}
      {expression && (
        <>
          {props.firings?.map((firings, index) => (
            <FiringNote key={index} firings={firings} />
          ))}
          <div class="facts">
            <AnswerFacts
              answer={answer}
              running={running}
              isStopped={isStopped}
              isChanged={text.trim() !== expression}
            />
            <span class="space" />
            {!panel.alert && answer?.table && (
              <button class="link" onClick={() => onPanel({ alert: NEW_ALERT, view: 'graph' })}>
                Try as an alert
              </button>
            )}
            <Choice
              name="View"
              value={panel.view}
              options={[
                { id: 'graph', label: 'Graph' },
                { id: 'table', label: 'Table' },
              ]}
              onChange={(view) => onPanel({ view })}
            />
            <PanelMenu panel={panel} answer={answer} shown={shown} onPanel={onPanel} />
          </div>
          {error && !error.passes && (
            <Note tone="bad">
              <Problem
                error={error}
                expression={failed}
                onAsk={mend}
                onAutomaticStep={() => onPanel({ stepSeconds: undefined })}
              />
            </Note>
          )}
          {error?.passes && !answer && <Note tone="wait">No result yet: the server has not responded. Retrying.</Note>}
          {state.isOld && answer && <Note tone="wait">Last result: {formatClock(answer.end * 1000)}.</Note>}
          {answer && <Warnings answer={answer} />}
          {panel.showsExplanation && answer && !awaitsGraph && !isStopped && (
            <Explanation key={answer.expression} answer={answer} onAsk={(next) => onPanel({ expression: next })} />
          )}
          {answer && (
            <AnswerView
              {...props}
              answer={answer}
              shown={shown}
              isWhole={!running && !error && !isStopped}
              isStopped={isStopped}
            />
          )}
        </>
      )}
    </section>
  );
}

function Warnings({ answer: { warnings, infos } }: { answer: Answer }) {
  return (
    <>
      {warnings.map((warning) => (
        <Note key={warning} tone="warn">
          {readableWarning(warning)}
        </Note>
      ))}
      {infos.map((info) => (
        <Note key={info}>{readableWarning(info)}</Note>
      ))}
    </>
  );
}

function AnswerView(
  props: PanelViewProps & { answer: Answer; shown?: ShownRows; isWhole: boolean; isStopped?: boolean },
) {
  const { answer, panel, range, onPanel, onRange, isWhole, shown } = props;
  const { table, other } = answer;
  if (other)
    return <OtherResult data={other} expression={answer.expression} onAsk={(expression) => onPanel({ expression })} />;
  if (!table || !shown) return null;
  const handlers: FixHandlers = {
    onAsk: (expression) => onPanel({ expression }),
    onEnd: (endMs) => onRange({ ...range, endMs }),
  };
  // The graph may move the preview, which would then ask again.
  const preview = panel.alert && !props.isStopped && (panel.view !== 'graph' || table.range) && (
    <AlertPreview answer={answer} draft={panel.alert} onDraft={(alert) => onPanel({ alert })} {...handlers} />
  );
  if (table.metrics.length) {
    // Another expression or view chooses the colours anew.
    const key = `${panel.view} ${answer.expression}`;
    return (
      <Result
        key={key}
        answer={answer}
        shown={shown}
        panel={panel}
        onPanel={onPanel}
        onRange={onRange}
        belowChart={preview}
      />
    );
  }
  return (
    <>
      {preview}
      {isWhole && (
        <Empty
          expression={answer.expression}
          startMs={panel.view === 'graph' ? answer.start * 1000 : undefined}
          endMs={answer.end * 1000}
          {...handlers}
        />
      )}
    </>
  );
}
