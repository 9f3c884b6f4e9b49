import { formatBytes, formatPercent } from '../format/number';
import { Fact } from './server-facts';

/** A limit of 0 is none. */
export interface Budget {
  name: string;
  bytes: number;
  bytesLimit: number;
}

/** Use and limit of each budget of memory, in the process that answers. */
export function MemoryBudgets({ budgets = [] }: { budgets?: Budget[] }) {
  return (
    <>
      {budgets.map(({ name, bytes, bytesLimit }) => (
        <Fact key={name} name={name === 'process' ? 'Memory of the process' : `Memory for ${name.replace('_', ' ')}`}>
          {formatBytes(bytes)}
          {bytesLimit ? ` of ${formatBytes(bytesLimit)} (${formatPercent(bytes / bytesLimit)})` : ' (no limit)'}
        </Fact>
      ))}
    </>
  );
}
