import type { ComponentChildren } from 'preact';
import { address, withTenants } from '../app/address';
import type { Area } from '../app/areas';
import { Headline } from '../components/headline';
import type { Session } from './session';
import { SignIn } from './sign-in';
import { CHOSEN_MAX, isAllTenants } from './tenant-choice';

interface TenantGateProps {
  area: Area;
  session: Session;
  children: ComponentChildren;
}

/** Shows a page only if the server would answer its requests, and otherwise says why not. */
export function TenantGate({ area, session, children }: TenantGateProps) {
  const { isOperator, refusal, chosen, readable } = session;
  if (isOperator && area.onEveryNode) return <>{children}</>;
  if (area.scope === 'operators') {
    return (
      <>
        <Headline tone="none">{area.title} is for operators.</Headline>
        <SignIn session={session} />
      </>
    );
  }
  if (refusal) {
    return (
      <>
        <Headline tone={chosen.length || session.token ? 'bad' : 'none'} more={<bdi>{refusal}</bdi>}>
          {readable.length ? 'Choose another tenant, or sign in.' : 'Sign in to see data.'}
        </Headline>
        <SignIn session={session} />
      </>
    );
  }
  if (area.scope === 'tenant' && (chosen.length > 1 || isAllTenants(chosen))) {
    const offered = isAllTenants(chosen) ? readable : chosen;
    return (
      <>
        <Headline tone="none">This page shows one tenant at a time.</Headline>
        <p>
          {offered.slice(0, CHOSEN_MAX).map((name) => (
            <a key={name} class="chip" href={withTenants(address.value, name)}>
              <bdi>{name}</bdi>
            </a>
          ))}
        </p>
        {offered.length > CHOSEN_MAX && <p class="hint">The button at the top finds the other tenants.</p>}
      </>
    );
  }
  return <>{children}</>;
}
