import { useEffect, useState } from 'preact/hooks';
import { formatElapsed } from '../../format/duration';
import { formatCount } from '../../format/number';
import { loadAnalysis } from '../load-analysis';
import type { NodeCost, PartCost } from './part-costs';

interface ExplanationProps {
  expression: string;
  timeMs: number;
  onAsk: (expression: string) => void;
}

/** The expression as a tree, with what each part returned. */
export function Explanation({ expression, timeMs, onAsk }: ExplanationProps) {
  const costs = usePartCosts(expression, timeMs);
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

function usePartCosts(expression: string, timeMs: number): PartCost[] {
  const [costs, setCosts] = useState<PartCost[]>([]);
  useEffect(() => {
    const abort = new AbortController();
    setCosts([]);
    loadAnalysis()
      .then(({ readPartCosts }) => readPartCosts(expression, timeMs, abort.signal, setCosts))
      .catch(() => {
        // The answer below says what is wrong with the expression.
      });
    return () => abort.abort();
  }, [expression, timeMs]);
  return costs;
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
