const PATHS = {
  ok: 'M3.5 8.5l3 3 6-7',
  bad: 'M4 4l8 8M12 4l-8 8',
  warn: 'M8 2.5L14.5 13.5h-13zM8 6.5v3.2M8 11.6v.2',
  wait: 'M8 2.5a5.5 5.5 0 100 11 5.5 5.5 0 000-11M8 5v3.2l2 1.4',
  unknown: 'M5.3 5.7a2.7 2.7 0 114.2 2.2C8.6 8.5 8 9 8 10M8 12.8v.2',
  none: 'M4 8h8',
  query: 'M2 12l3.5-5 3 3L14 4M2 2v12h12',
  targets: 'M8 2a6 6 0 100 12A6 6 0 008 2M8 5.5a2.5 2.5 0 100 5 2.5 2.5 0 000-5',
  senders: 'M8 2v7.5M5 6.5l3 3 3-3M2.5 10v3.5h11V10',
  alerts: 'M8 2c-2.6 0-4 1.8-4 4.3C4 9.5 2.6 11 2.6 11h10.8S12 9.5 12 6.3C12 3.8 10.6 2 8 2M6.6 13.3a1.6 1.6 0 002.8 0',
  cluster: 'M8 2.2l2.2 3.6H5.8zM2.5 13.5l2-3.6 2.2 3.6zM9.3 13.5l2.2-3.6 2 3.6zM7 6.8l-2 2.6M9 6.8l2 2.6',
  series: 'M2.5 3.5h11M2.5 8h7M2.5 12.5h4',
  status: 'M8 2a6 6 0 100 12A6 6 0 008 2M8 7.3v3.5M8 5v.3',
  left: 'M10 3L5 8l5 5',
  right: 'M6 3l5 5-5 5',
  down: 'M3 6l5 5 5-5',
  plus: 'M8 3v10M3 8h10',
  close: 'M4 4l8 8M12 4l-8 8',
} as const;

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class={`icon ${name}`} viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
