import { useObservable } from '../app/observable';
import { serverHealth } from '../app/server-health';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { State, type Tone } from '../components/state';
import { formatElapsed } from '../format/duration';
import { formatCount, formatInteger } from '../format/number';
import type { Connection } from './senders-response';

const STATES: Record<Connection['state'], { tone: Tone; word: string; sentence: string }> = {
  refused: { tone: 'bad', word: 'Rejected', sentence: 'Some or all of its samples are rejected, and lost.' },
  unknown: { tone: 'unknown', word: 'Unknown', sentence: 'Its writes time out. They may or may not be stored.' },
  delayed: { tone: 'warn', word: 'Delayed', sentence: 'It has to retry requests, and may fall behind.' },
  writing: { tone: 'ok', word: 'Writing', sentence: 'Its requests succeed.' },
  idle: { tone: 'none', word: 'Idle', sentence: 'It has sent no request lately.' },
};

export function stateWordOf(state: Connection['state']): string {
  return STATES[state].word;
}

export function ConnectionRows({ connections }: { connections: Connection[] }) {
  const isNarrow = useNarrowScreen();
  const token = connections.some(({ token }) => token) ? [TOKEN] : [];
  return (
    <Rows
      name="Connections"
      parameter="open_connection"
      unit="connections"
      rows={connections}
      columns={isNarrow ? [STATE, ADDRESS_AND_AGENT, RATE] : [STATE, ADDRESS, AGENT, ...token, REFUSAL, RATE, LAST]}
      keyOf={({ address, userAgent, token }) => JSON.stringify([address, userAgent, token])}
      initialCount={50}
      detail={(connection) => <ConnectionDetails connection={connection} />}
    />
  );
}

function ConnectionDetails({ connection }: { connection: Connection }) {
  const { isCluster } = useObservable(serverHealth);
  const { state, address, userAgent, token, idleSeconds, refusals, lastRefusal, nodes } = connection;
  const counts = Object.entries(refusals).map(([reason, count]) => `${formatCount(count, 'request')} for ${reason}`);
  const facts = Object.entries({
    address,
    'user agent': userAgent,
    token,
    'writes to': isCluster && nodes.join(', '),
    'last request': ago(idleSeconds),
    rejected: counts.join(', '),
    'last rejection': lastRefusal && `${ago(lastRefusal.ageSeconds)}: ${lastRefusal.message}`,
  }).filter(([, text]) => text);
  return (
    <>
      <p>{STATES[state].sentence}</p>
      <dl class="pairs">
        {facts.map(([name, text]) => (
          <>
            <dt>{name}</dt>
            <dd>
              <bdi>{text}</bdi>
            </dd>
          </>
        ))}
      </dl>
    </>
  );
}

const ago = (seconds: number) => `${formatElapsed(Math.max(1, seconds) * 1000)} ago`;

const STATE: Column<Connection> = {
  id: 'state',
  head: 'state',
  width: '92px',
  cell: ({ state }) => <State tone={STATES[state].tone}>{STATES[state].word}</State>,
};

const ADDRESS: Column<Connection> = {
  id: 'address',
  head: 'address',
  width: 'minmax(80px, 3fr)',
  cell: ({ address }) => <span>{address || 'all others'}</span>,
};

const ADDRESS_AND_AGENT: Column<Connection> = {
  ...ADDRESS,
  cell: (connection) => (
    <span class="two-lines">
      {ADDRESS.cell(connection)}
      <small>{AGENT.cell(connection)}</small>
    </span>
  ),
};

const AGENT: Column<Connection> = {
  id: 'agent',
  head: 'user agent',
  width: 'minmax(80px, 4fr)',
  cell: ({ userAgent }) => <bdi>{userAgent}</bdi>,
};

const TOKEN: Column<Connection> = {
  id: 'token',
  head: 'token',
  width: 'minmax(50px, 2fr)',
  cell: ({ token }) => <bdi>{token}</bdi>,
};

const REFUSAL: Column<Connection> = {
  id: 'refusal',
  head: 'last rejection',
  width: 'minmax(80px, 9fr)',
  cell: ({ state, lastRefusal }) => {
    if (!lastRefusal) return null;
    const { reason, message, ageSeconds } = lastRefusal;
    if (state === 'writing' || state === 'idle') return <span class="quiet">{`${reason}, ${ago(ageSeconds)}`}</span>;
    if (state === 'unknown') return <span title={message}>A write timed out {ago(ageSeconds)}.</span>;
    return <bdi title={message}>{message}</bdi>;
  },
};

const RATE: Column<Connection> = {
  id: 'rate',
  head: 'samples/s',
  width: '84px',
  alignRight: true,
  cell: ({ samplesPerSecond: rate }) => (rate > 0 && rate < 1 ? '< 1' : formatInteger(Math.round(rate))),
};

const LAST: Column<Connection> = {
  id: 'last',
  head: 'last request',
  width: '90px',
  alignRight: true,
  cell: ({ idleSeconds }) => ago(idleSeconds),
};
