import { useEffect, useState } from 'preact/hooks';
import { ApiError, request } from '../api/request';
import { Ago } from '../components/ago';
import { Choice } from '../components/choice';
import { Note } from '../components/note';
import { State, type Tone } from '../components/state';
import { formatInteger } from '../format/number';
import { describeRefusal } from './scrape-error';
import type { Target } from './targets-response';

interface Line {
  number: number;
  text: string;
  fate: string;
  series?: string;
  rule?: { index: number; text: string };
  reason?: string;
  error?: string;
}

interface Scrape {
  time: string;
  error: string;
  writeRefusals: string[];
  counts: Record<string, number>;
  lines: Line[];
}

/** The worst first. */
const FATES: Record<string, { label: string; tone: Tone }> = {
  invalid: { label: 'Invalid', tone: 'bad' },
  refused: { label: 'Rejected', tone: 'warn' },
  mixed: { label: 'Mixed', tone: 'warn' },
  discarded: { label: 'Discarded', tone: 'warn' },
  dropped: { label: 'Dropped', tone: 'none' },
  stored: { label: 'Stored', tone: 'ok' },
};

/** Shorter than proxies wait. The page asks again until the target is scraped. */
const WAIT = '25s';

const FIRST_LINES = 20;

/** What becomes of each line of a target's next response. */
export function NextScrape({ target }: { target: Target }) {
  const [search, setSearch] = useState('');
  // A new object for each click.
  const [asked, setAsked] = useState<{ search: string }>();
  const [result, setResult] = useState<Scrape | ApiError>();
  useEffect(() => {
    if (!asked) return;
    const abort = new AbortController();
    waitForScrape(target, asked.search, abort.signal).then(setResult, (error) => {
      if (!abort.signal.aborted) setResult(error);
    });
    return () => abort.abort();
  }, [asked]);
  const ask = (event: Event) => {
    event.preventDefault();
    setResult(undefined);
    setAsked({ search });
  };
  return (
    <section class="next-scrape" aria-label="Next scrape">
      <form class="tools" onSubmit={ask}>
        <input
          class="filter"
          type="search"
          placeholder="Only lines that contain"
          aria-label="Only lines that contain"
          value={search}
          onInput={(event) => setSearch(event.currentTarget.value)}
        />
        <button>Show the next scrape</button>
      </form>
      {asked && !result && (
        <Note tone="wait">Waiting for the next scrape, which comes every {target.scrapeInterval}.</Note>
      )}
      {result instanceof Error && (
        <Note tone="warn">
          <b>Cannot show the next scrape.</b> {result.message}
        </Note>
      )}
      {result && !(result instanceof Error) && <Lines scrape={result} search={asked!.search} />}
    </section>
  );
}

async function waitForScrape({ scrapePool, scrapeUrl, labels }: Target, search: string, signal: AbortSignal) {
  const params = { scrapePool, scrapeUrl, labels: JSON.stringify(labels), search, timeout: WAIT };
  for (;;) {
    try {
      return (await request<Scrape>('next_scrape', params, signal)).data;
    } catch (error) {
      if (!(error instanceof ApiError && error.kind === 'timeout')) throw error;
    }
  }
}

function Lines({ scrape: { time, error, writeRefusals, counts, lines }, search }: { scrape: Scrape; search: string }) {
  const fates = Object.keys(FATES).filter((fate) => counts[fate]);
  const [fate, setFate] = useState(fates[0]);
  const [showsAll, setShowsAll] = useState(false);
  const listed = lines.filter((line) => line.fate === fate);
  const shown = showsAll ? listed : listed.slice(0, FIRST_LINES);
  return (
    <>
      <p class="quiet">
        Scraped <Ago ms={Date.parse(time)} />.{' '}
        {!fates.length &&
          (search ? `No line with a sample contains “${search}”.` : !error && 'The response has no samples.')}
      </p>
      {error && (
        <Note tone="bad">
          <b>No sample was stored.</b> <code>{error}</code>
        </Note>
      )}
      {writeRefusals.map((refusal) => (
        <Note key={refusal} tone="warn">
          Storage rejected samples of this or another target, which may be listed as stored: <code>{refusal}</code>
        </Note>
      ))}
      {fates.length > 0 && (
        <Choice
          name="Fate"
          value={fate}
          options={fates.map((id) => ({ id, label: FATES[id].label, count: counts[id] }))}
          onChange={setFate}
        />
      )}
      <ol class="scraped-lines">
        {shown.map((line) => (
          <li key={line.number}>
            <span class="quiet">{line.number}</span>
            <code>{line.text}</code>
            <div>
              <State tone={FATES[fate].tone}>{FATES[fate].label}</State> <Outcome line={line} />
            </div>
          </li>
        ))}
      </ol>
      {shown.length < listed.length && (
        <button class="more" onClick={() => setShowsAll(true)}>
          Show {formatInteger(listed.length)} lines
        </button>
      )}
      {listed.length < counts[fate] && (
        <p class="hint">
          The first {formatInteger(listed.length)} of {formatInteger(counts[fate])} are listed. Enter a text to find
          others.
        </p>
      )}
    </>
  );
}

function Outcome({ line: { fate, series, rule, reason, error } }: { line: Line }) {
  const labels = <code>{series}</code>;
  if (fate === 'stored') return <>as {labels}</>;
  if (fate === 'mixed') return <>with another line in {labels}, which keeps only one value</>;
  if (fate === 'refused')
    return (
      <>
        because {describeRefusal(reason)}: {labels}
      </>
    );
  if (fate === 'invalid') return <code>{error}</code>;
  if (fate === 'discarded') return <>with the whole scrape</>;
  if (!rule) return <>because metric_relabel_configs remove all its labels</>;
  return (
    <>
      by rule {rule.index + 1} of metric_relabel_configs: <code>{rule.text}</code>
    </>
  );
}
