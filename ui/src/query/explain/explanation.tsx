import { useState } from 'preact/hooks';
import { useLoad } from '../../api/use-api';
import { Failure } from '../../components/failure';
import { formatElapsed } from '../../format/duration';
import { formatCount } from '../../format/number';
import type { Answer } from '../answer/answer';
import { loadAnalysis } from '../load-analysis';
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
  const [costs, setCosts] = useState<PartCost[]>([]);
  const range = alignedRange(answer);
  const request = { expression: answer.expression, timeMs: answer.end * 1000, range, usesCache };
  const load = async (signal: AbortSignal) => {
    const { readPartCosts } = await loadAnalysis();
    return { execution: await readPartCosts(request, signal, (next) => signal.aborted || setCosts(next)) };
  };
  const { value, previous, error } = useLoad([request, run], load, { kind: 'once' });
  // The last explanation stays until the next has come.
  const execution = (value ?? previous)?.execution;
  if (error) return <Failure error={error} subject="the explanation" />;
  return (
    <>
      <PartTree costs={costs} onAsk={onAsk} />
      {execution && (
        <ExecutionView
          execution={execution}
          usesCache={range && usesCache}
          isRunning={!value}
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
