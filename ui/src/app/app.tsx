import type { ComponentType } from 'preact';
import { useCallback, useEffect, useState } from 'preact/hooks';
import { freshness } from '../api/freshness';
import { apiWarnings } from '../api/warnings';
import { Failure } from '../components/failure';
import { Note } from '../components/note';
import { IsStale } from '../components/state';
import { ProblemBanner } from '../problems/problem-banner';
import { problems, watchProblems } from '../problems/problems';
import { session, sessionError, watchSession, type Session } from '../tenants/session';
import { LimitNote } from '../tenants/limit-note';
import { TenantBar } from '../tenants/tenant-bar';
import { TenantGate } from '../tenants/tenant-gate';
import { address, namesOtherTenants, navigate, pageOf } from './address';
import { areaOf, AREAS, type AreaId } from './areas';
import { badgeCounts, watchBadgeCounts } from './badge-counts';
import { StaleBanner } from './data-age';
import { KeyboardHelp, useShortcuts } from './keyboard';
import { Navigation } from './navigation';
import { useObservable, useSelected } from './observable';
import { inUtc } from './preferences';
import { serverHealth, watchServerHealth } from './server-health';

/** The title that the server wrote into the page. */
const siteTitle = document.title;

type Pages = Record<AreaId, ComponentType>;

export function App({ pages }: { pages: Pages }) {
  const current = useObservable(session);
  const error = useObservable(sessionError);
  useEffect(() => void watchSession(), []);
  if (current) return <Frame pages={pages} session={current} />;
  return <main>{error && <Failure error={error} subject="list of tenants" />}</main>;
}

/** The frame of all pages. */
function Frame({ pages, session }: { pages: Pages; session: Session }) {
  const [showsHelp, setShowsHelp] = useState(false);
  const toggleHelp = useCallback(() => setShowsHelp((shown) => !shown), []);
  const health = useObservable(serverHealth);
  const problemList = useObservable(problems);
  const counts = useObservable(badgeCounts);
  const isStale = useSelected(freshness, ({ stale }) => stale !== undefined) || health.state !== 'ready';
  const page = pageOf(useObservable(address));
  // Every time on the page is rendered again.
  useObservable(inUtc);
  useShortcuts(toggleHelp);
  useEffect(() => void watchServerHealth(session), []);
  useEffect(
    () => (health.answersQueries && !session.refusal ? watchBadgeCounts(session) : undefined),
    [health.answersQueries],
  );
  useEffect(() => void (session.isOperator && watchProblems()), []);
  useEffect(() => {
    document.addEventListener('click', followLink);
    return () => document.removeEventListener('click', followLink);
  }, []);

  const named = areaOf(page) ?? AREAS[0];
  // What Status shows to tenants comes from queriers.
  const isOnEveryNode = session.isOperator ? named.onEveryNode : named.scope === 'operators';
  const area = health.answersQueries || isOnEveryNode ? named : areaOf('cluster')!;
  const Page = pages[area.id];
  useEffect(() => {
    const firing = counts.alerts ? `(${counts.alerts}) ` : '';
    const tenants = session.chosen.length ? ` · ${session.chosen.join(', ')}` : '';
    document.title = `${firing}${area.title}${tenants} · ${siteTitle}`;
  }, [area.title, counts.alerts]);

  return (
    <IsStale.Provider value={isStale}>
      <a class="skip" href="#main">
        Skip to the page
      </a>
      <Navigation
        current={area.id}
        health={health}
        problems={problemList}
        isOperator={session.isOperator}
        onHelp={toggleHelp}
      />
      {session.hasTenants && <TenantBar session={session} />}
      <StaleBanner health={health} />
      <main id="main">
        {area !== named && page !== '' && (
          <Note>This node has no page {named.title}. Open the same address at a querier.</Note>
        )}
        {/* The pages of every node have the whole list. */}
        {!area.onEveryNode && <ProblemBanner list={problemList} />}
        {/* Each expression has its own. */}
        {area.id !== 'query' && <ApiWarnings />}
        <TenantGate area={area} session={session}>
          {!area.onEveryNode && !session.isOperator && session.chosen.length > 0 && <LimitNote />}
          <Page />
        </TenantGate>
      </main>
      {showsHelp && <KeyboardHelp onClose={() => setShowsHelp(false)} />}
    </IsStale.Provider>
  );
}

function ApiWarnings() {
  return (
    <>
      {useObservable(apiWarnings).map((warning) => (
        <Note key={warning} tone="warn">
          <b>This page may be incomplete:</b> {warning}
        </Note>
      ))}
    </>
  );
}

/** Links between the pages change the address without loading anything, unless they lead to other tenants. */
function followLink(event: MouseEvent): void {
  const anchor = (event.target as Element).closest('a');
  if (!anchor || anchor.origin !== location.origin || anchor.target || anchor.hash) return;
  if (event.button !== 0 || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  const page = anchor.pathname.split('/').pop()!;
  if (!areaOf(page) || namesOtherTenants(anchor.search)) return;
  event.preventDefault();
  navigate(page + anchor.search);
  scrollTo(0, 0);
}
