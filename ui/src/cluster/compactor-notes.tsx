import { Ago } from '../components/ago';
import { Note } from '../components/note';
import { formatBytes, formatCount } from '../format/number';
import { formatDateTime } from '../format/time';
import type { CompactorStatus } from './cluster-status';

/** One line for all compactors, which expands to one for each. Corrupt blocks expand it. */
export function CompactorNotes({ compactors = [] }: { compactors?: CompactorStatus[] }) {
  const notes = compactors.map((compactor) => <CompactorNote key={compactor.node} compactor={compactor} />);
  if (notes.length <= 1) return <>{notes}</>;
  const running = compactors.filter(({ merge }) => merge).length;
  return (
    <details class="hint" open={compactors.some(({ damagedBlocks }) => damagedBlocks.length > 0)}>
      <summary>Compaction: {running ? `${formatCount(running, 'job')} running` : 'idle'}</summary>
      {notes}
    </details>
  );
}

function CompactorNote({ compactor }: { compactor: CompactorStatus }) {
  const { node, merge, pendingMerges, formats, damagedBlocks, lastRound } = compactor;
  return (
    <>
      <p class="hint">
        {node ? `Compaction on ${node}: ` : 'Compaction: '}
        {merge
          ? `compacting ${formatCount(merge.blocks, 'block')} from ${formatDateTime(merge.mint)} to ${formatDateTime(merge.maxt)}, ${formatCount(merge.series, 'series', 'series')} written.`
          : 'none is running.'}
        {pendingMerges > 0 && ` ${formatCount(pendingMerges, 'compaction is', 'compactions are')} due.`}
        {formats &&
          ` ${formatCount(formats.parquetBlocks, 'Parquet block saves', 'Parquet blocks save')} about ${formatBytes(formats.savedBytes)}.`}
        {formats &&
          formats.pendingConversions > 0 &&
          ` ${formatCount(formats.pendingConversions, 'block waits', 'blocks wait')} for the format ${formats.wanted}.`}
        {lastRound !== null && (
          <>
            {' '}
            The blocks were last checked <Ago ms={lastRound * 1000} />.
          </>
        )}
      </p>
      {damagedBlocks.length > 0 && (
        <Note tone="warn">
          <b>Corrupt blocks are not compacted.</b> Restore them from a backup or delete their directories, then restart
          the compactor.
          {damagedBlocks.map(({ block, problem }) => (
            <p key={block}>
              <code>
                {block}: {problem}
              </code>
            </p>
          ))}
        </Note>
      )}
    </>
  );
}
