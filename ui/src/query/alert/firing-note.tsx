import { link } from '../../app/address';
import { AlertChangesLinks } from '../../changes/changes-link';
import { LabelList } from '../../components/label-list';
import { Note } from '../../components/note';
import { formatCount } from '../../format/number';
import { formatDateTime } from '../../format/time';
import { newestEpisode, type RuleFirings } from './firings';

/** Names the rule whose link was followed, and its newest firing. */
export function FiringNote({ firings: { rule, episodes } }: { firings: RuleFirings }) {
  const newest = newestEpisode(episodes);
  if (!newest) return null;
  const { labels, startsAt, endsAt } = newest;
  const since = formatDateTime(Date.parse(startsAt));
  const firingCount = rule.alerts.filter(({ state }) => state === 'firing').length;
  return (
    <Note tone={endsAt ? 'none' : 'bad'}>
      <a href={link('rules', { search: rule.name })}>
        <bdi>{rule.name}</bdi>
      </a>{' '}
      {endsAt
        ? `last fired from ${since} to ${formatDateTime(Date.parse(endsAt))}.`
        : firingCount > 1
          ? `has ${formatCount(firingCount, 'firing alert')}, the newest since ${since}.`
          : `has been firing since ${since}.`}{' '}
      <LabelList labels={labels} hide={['alertname']} />
      <AlertChangesLinks labels={labels} activeMs={Date.parse(startsAt) - rule.duration * 1000} />
    </Note>
  );
}
