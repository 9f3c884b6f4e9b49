import { queryLink } from '../app/address';
import { ExternalLink } from '../components/external-link';
import { LabelList } from '../components/label-list';
import { Note } from '../components/note';
import { formatElapsed } from '../format/duration';
import { formatCount, formatInteger } from '../format/number';
import { seriesSelector } from '../format/labels';
import { session } from '../tenants/session';
import { NextScrape } from './next-scrape';
import { ActiveTargetRelabeling } from './relabeling';
import { causeOf, describeRefusal } from './scrape-error';
import type { Target } from './targets-response';

export function TargetDetails({ target }: { target: Target }) {
  const { lastError, globalUrl, labels, scrapeInterval, scrapeTimeout, lastScrapeDuration, scraper } = target;
  const { lastErrorLine, lastResponse, refusedSamples = [], coveringFor } = target.details ?? {};
  const cause = causeOf(target);
  const selector = seriesSelector({ job: labels.job, instance: labels.instance });
  return (
    <>
      {lastError && (
        <Note tone="bad">
          {cause.advice && (
            <div>
              <b>{cause.name}.</b> {cause.advice}
            </div>
          )}
          <code>{lastError}</code>
          {(lastErrorLine || lastResponse) && (
            <div class="response">
              {lastErrorLine ? `Line ${formatInteger(lastErrorLine)} of the response` : 'The response begins with'}
              {lastResponse && <pre>{lastResponse}</pre>}
            </div>
          )}
        </Note>
      )}
      {refusedSamples.map(({ reason, count, example }) => (
        <Note key={reason} tone="warn">
          <b>{formatCount(count, 'sample')} of the last scrape rejected:</b> {describeRefusal(reason)}.
          <br />
          For example <code>{example}</code>
        </Note>
      ))}
      <p>
        <ExternalLink url={globalUrl} />
      </p>
      <p class="quiet">
        Scraped every {scrapeInterval} with a timeout of {scrapeTimeout}; the last scrape took{' '}
        {formatElapsed(lastScrapeDuration * 1000)}.
        {scraper && ` Scraped by ${scraper}${coveringFor ? `, which covers for ${coveringFor}` : ''}.`}
      </p>
      <p>
        <a class="chip" href={queryLink(`up${selector}`, { range_input: '1d' })}>
          When was it up?
        </a>
        <a class="chip" href={queryLink(`sort_desc(count by (__name__) (${selector}))`, { tab: 'table' })}>
          Its metrics
        </a>
        <a class="chip" href={queryLink(`scrape_duration_seconds${selector}`)}>
          Scrape duration
        </a>
      </p>
      <h3>Labels</h3>
      <LabelList labels={labels} />
      <ActiveTargetRelabeling target={target} />
      {session.value?.isOperator && <NextScrape target={target} />}
    </>
  );
}
