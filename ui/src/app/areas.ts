import type { IconName } from '../components/icon';

export type AreaId = 'query' | 'targets' | 'senders' | 'alerts' | 'cluster' | 'series' | 'status';

export interface Area {
  /** Also its address. */
  id: AreaId;
  title: string;
  icon: IconName;
  /** Other addresses of it: those of Prometheus, and those of its parts. */
  aliases: string[];
  /** After `g`, goes to it. */
  shortcut: string;
  /** Whether nodes that answer no queries have it. */
  onEveryNode: boolean;
  /** Whose data it shows while tenants are on: that of one tenant, of several, or only what operators may see. */
  scope: 'tenant' | 'tenants' | 'operators';
}

export const AREAS: Area[] = [
  {
    id: 'query',
    title: 'Query',
    icon: 'query',
    aliases: ['', 'graph'],
    shortcut: 'q',
    onEveryNode: false,
    scope: 'tenants',
  },
  {
    id: 'targets',
    title: 'Targets',
    icon: 'targets',
    aliases: ['service-discovery'],
    shortcut: 't',
    onEveryNode: false,
    scope: 'tenant',
  },
  {
    id: 'senders',
    title: 'Senders',
    icon: 'senders',
    aliases: [],
    shortcut: 'w',
    onEveryNode: false,
    scope: 'tenant',
  },
  {
    id: 'alerts',
    title: 'Alerts',
    icon: 'alerts',
    aliases: ['rules', 'alertmanager-discovery'],
    shortcut: 'a',
    onEveryNode: false,
    scope: 'tenant',
  },
  {
    id: 'cluster',
    title: 'Cluster',
    icon: 'cluster',
    aliases: [],
    shortcut: 'c',
    onEveryNode: true,
    scope: 'operators',
  },
  {
    id: 'series',
    title: 'Series',
    icon: 'series',
    aliases: ['tsdb-status', 'cardinality'],
    shortcut: 's',
    onEveryNode: false,
    scope: 'tenant',
  },
  {
    id: 'status',
    title: 'Status',
    icon: 'status',
    aliases: ['config', 'flags', 'runtimeinfo'],
    shortcut: 'i',
    onEveryNode: true,
    scope: 'tenants',
  },
];

/** The area that `page`, the last part of a path, belongs to. */
export function areaOf(page: string): Area | undefined {
  return AREAS.find((area) => area.id === page || area.aliases.includes(page));
}
