import { useState } from 'preact/hooks';
import { address, withTenants } from '../app/address';
import { textFilter } from '../components/text-filter';
import { formatCount, formatInteger } from '../format/number';
import type { Session } from './session';
import { ALL_TENANTS, CHOSEN_MAX, parseTenants } from './tenant-choice';

/** A longer list is searched, not read. All chosen tenants fit. */
const SHOWN_MAX = CHOSEN_MAX;

/** A name opens its tenant. The boxes choose several. */
export function TenantList({ session, onUnchanged }: { session: Session; onUnchanged: () => void }) {
  const { readable } = session;
  const chosen = session.chosen.filter((name) => readable.includes(name));
  const [filter, setFilter] = useState('');
  const [ticked, setTicked] = useState(chosen);
  const matches = textFilter(filter);
  const matching = [...new Set([...chosen, ...readable])].filter((name) => matches([name]));
  const isFull = ticked.length >= CHOSEN_MAX;

  const toggle = (name: string) =>
    setTicked(ticked.includes(name) ? ticked.filter((other) => other !== name) : [...ticked, name]);
  const open = (names: string[]) => {
    const tenants = parseTenants(names.join('|')).join('|');
    if (tenants === session.chosen.join('|')) onUnchanged();
    else location.assign(withTenants(address.value, tenants));
  };
  const openBestMatch = (event: KeyboardEvent) => {
    if (event.key !== 'Enter' || !matching.length) return;
    event.preventDefault();
    open([matching.find((name) => name === filter.trim()) ?? matching[0]]);
  };
  return (
    <>
      {readable.length > 1 && (
        <input
          type="search"
          placeholder="Find a tenant"
          aria-label="Find a tenant"
          value={filter}
          onInput={(event) => setFilter(event.currentTarget.value)}
          onKeyDown={openBestMatch}
        />
      )}
      <ul>
        {matching.slice(0, SHOWN_MAX).map((name) => (
          <li key={name}>
            {readable.length > 1 && (
              <label>
                <input
                  type="checkbox"
                  aria-label={name}
                  checked={ticked.includes(name)}
                  disabled={isFull && !ticked.includes(name)}
                  onChange={() => toggle(name)}
                />
              </label>
            )}
            <a
              href={withTenants(address.value, name)}
              aria-current={chosen.includes(name) || undefined}
              onClick={() => name === session.chosen.join('|') && onUnchanged()}
            >
              <bdi>{name}</bdi>
            </a>
          </li>
        ))}
      </ul>
      {!matching.length && <p class="hint">No tenant matches “{filter}”.</p>}
      {matching.length > SHOWN_MAX && (
        <p class="hint">{formatInteger(matching.length - SHOWN_MAX)} more. Type to find them.</p>
      )}
      {readable.length > 1 && (
        <p class="several">
          <button disabled={!ticked.length} onClick={() => open(ticked)}>
            Show {formatCount(ticked.length, 'tenant')}
          </button>
          {session.canReadAll && <button onClick={() => open([ALL_TENANTS])}>All tenants</button>}
          <span class="hint">
            {isFull ? `A query reads at most ${CHOSEN_MAX}.` : 'Tick several to query across them.'}
          </span>
        </p>
      )}
    </>
  );
}
