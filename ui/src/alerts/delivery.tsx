import { State, type Tone } from '../components/state';
import type { Delivery } from './rules-response';

const STATES: Record<Delivery['state'], { tone: Tone; word: string; sentence: string }> = {
  taken: {
    tone: 'ok',
    word: 'Taken',
    sentence: 'An Alertmanager has taken it. Its routes and silences decide the rest.',
  },
  failed: { tone: 'bad', word: 'Failed', sentence: 'The last notification failed.' },
  dropped: { tone: 'warn', word: 'Dropped', sentence: 'It is not sent, because alert_relabel_configs drop it.' },
  noAlertmanager: { tone: 'warn', word: 'Not sent', sentence: 'No Alertmanager is known.' },
};

/** Shows nothing for a state that this page does not know. */
export function DeliveryState({ delivery }: { delivery?: Delivery }) {
  const state = delivery && STATES[delivery.state];
  return state ? <State tone={state.tone}>{state.word}</State> : null;
}

export function DeliveryDetails({ delivery }: { delivery?: Delivery }) {
  const state = delivery && STATES[delivery.state];
  if (!state) return null;
  return (
    <p>
      {state.sentence} <bdi class="quiet">{[delivery.alertmanager, delivery.error].filter(Boolean).join(': ')}</bdi>
    </p>
  );
}
