import { render } from 'preact';
import { AlertsPage } from './alerts/alerts-page';
import { replaceAddress } from './app/address';
import { App } from './app/app';
import { ClusterPage } from './cluster/cluster-page';
import { addressOfFragment } from './query/panel-address';
import { QueryPage } from './query/query-page';
import { SendersPage } from './senders/senders-page';
import { SeriesPage } from './series/series-page';
import { StatusPage } from './status/status-page';
import { TargetsPage } from './targets/targets-page';

const pages = {
  query: QueryPage,
  targets: TargetsPage,
  senders: SendersPage,
  alerts: AlertsPage,
  cluster: ClusterPage,
  series: SeriesPage,
  status: StatusPage,
};

const ofOldLink = addressOfFragment(location.hash);
if (ofOldLink) replaceAddress(ofOldLink);

render(<App pages={pages} />, document.body);
