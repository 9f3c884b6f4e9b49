import { useEffect, useState } from 'preact/hooks';
import { ApiError } from '../../api/request';
import { Failure } from '../../components/failure';
import { formatElapsed } from '../../format/duration';
import { formatCount } from '../../format/number';
import type { Answer } from '../answer/answer';
import { loadAnalysis } from '../load-analysis';
import type { Execution } from './execution';
import { ExecutionView } from './execution-view';
import type { ExplainRequest, NodeCost, PartCost } from './part-costs';

interface ExplanationProps {
  answer: Answer;
  onAsk: (expression: string) => void;
}

/** What each part of the expression returned, and who did the work. */
export function Explanation({ answer, onAsk }: ExplanationProps) {
  const [usesCache, setUsesCache] = useState(true);
  const [run, setRun] = useState(0);
  const range = alignedRange(answer);
  const request = { expression: answer.expression, timeMs: answer.end * 1000, range, usesCache };
  const { costs, execution, error, isRunning } = useExplained(request, run);
  if (error) return <Failure error={error} subject="the explanation" />;
  return (
    <>
      <PartTree costs={costs} onAsk={onAsk} />
      {execution && (
        <ExecutionView
          execution={execution}
          usesCache={range && usesCache}
          isRunning={isRunning}
          onUsesCache={setUsesCache}
          onRunAgain={() => setRun(run + 1)}
        />
      )}
    </>
  );
}

function PartTree({ costs, onAsk }: { costs: PartCost[]; onAsk: (expression: string) => void }) {
  const most = Math.max(1, ...costs.map(({ series }) => series ?? 0));
  return (
    <div class="explanation" role="tree" aria-label="What each part returned">
      {costs.map((cost, index) => (
        <>
          <div
            key={index}
            role="treeitem"
            aria-level={cost.depth + 1}
            class={cost.series === 0 ? 'empty-part' : undefined}
            style={{ paddingInlineStart: indentation(cost.depth) }}
          >
            <button class="code" title="Query this part alone" onClick={() => onAsk(cost.text)}>
              {cost.text}
            </button>
            <CostCells cost={cost} most={most} />
          </div>
          {cost.nodes?.map((node) => (
            <div
              key={`${index} ${node.name}`}
              role="treeitem"
              aria-level={cost.depth + 2}
              class="node-part"
              style={{ paddingInlineStart: indentation(cost.depth + 1) }}
            >
              <span>{node.name}</span>
              <CostCells cost={node} most={most} />
            </div>
          ))}
        </>
      ))}
    </div>
  );
}

interface Explained {
  costs: PartCost[];
  execution?: Execution;
  error?: ApiError;
  isRunning: boolean;
}

/** Asks again when `run` changes. The last explanation stays until the next has come. */
function useExplained(request: ExplainRequest, run: number): Explained {
  const [explained, setExplained] = useState<Explained>({ costs: [], isRunning: true });
  useEffect(() => {
    const abort = new AbortController();
    const update = (changes: Partial<Explained>) => {
      if (!abort.signal.aborted) setExplained((old) => ({ ...old, ...changes }));
    };
    update({ isRunning: true });
    loadAnalysis()
      .then(({ readPartCosts }) => readPartCosts(request, abort.signal, (costs) => update({ costs })))
      .then(
        (execution) => update({ execution, error: undefined, isRunning: false }),
        (error) =>
          update({ execution: undefined, error: error instanceof ApiError ? error : undefined, isRunning: false }),
      );
    return () => abort.abort();
  }, [JSON.stringify(request), run]);
  return explained;
}

/** The steps of a graph at multiples of the step, as a dashboard asks for them, so that the next run can reuse them. */
function alignedRange({ start, end, table }: Answer): ExplainRequest['range'] {
  const step = table?.range?.data.stepSeconds;
  if (!step) return undefined;
  const last = Math.floor(end / step) * step;
  return { start: last - Math.floor((end - start) / step) * step, end: last, step };
}

function indentation(depth: number): string {
  return `${12 + depth * 20}px`;
}

function CostCells({ cost, most }: { cost: PartCost | NodeCost; most: number }) {
  const { series, samples, durationMs } = cost;
  return (
    <>
      <span class="part-bar">
        {/* The square root keeps small parts visible beside large ones. */}
        <i style={{ width: `${100 * Math.sqrt((series ?? 0) / most)}%` }} />
      </span>
      <span class="number">{describeSeries(cost)}</span>
      <span class="number quiet wide">{samples !== undefined && formatCount(samples, 'sample')}</span>
      <span class="number quiet wide">{durationMs !== undefined && formatElapsed(durationMs)}</span>
    </>
  );
}

function describeSeries(cost: PartCost | NodeCost): string {
  if ('isNumber' in cost && cost.isNumber) return 'a number';
  return cost.series === undefined ? '…' : formatCount(cost.series, 'series', 'series');
}
