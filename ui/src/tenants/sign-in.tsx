import { useState } from 'preact/hooks';
import { ApiError, send } from '../api/request';
import { address, pageOf, withTenants } from '../app/address';
import { Note } from '../components/note';
import { readTenantsStatus, type Session } from './session';
import { readableTenants } from './tenant-choice';
import { writeToken } from './token';

/** Takes a token, forgets it, or has the browser ask for a password. */
export function SignIn({ session }: { session: Session }) {
  const [refusal, setRefusal] = useState('');
  const attempt = (signIn: Promise<string>) =>
    signIn.then(setRefusal, (error) => {
      if (!(error instanceof ApiError)) throw error;
      setRefusal(error.message);
    });
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    attempt(signInWithToken((event.target as HTMLFormElement).querySelector('input')!.value.trim(), session));
  };
  return (
    <form class="sign-in" onSubmit={submit}>
      <div class="tools">
        {/* Without a name, no submission can put it into the address. */}
        <input class="filter" type="password" aria-label="Token" placeholder="Token" autoComplete="off" required />
        <button>Use token</button>
      </div>
      {refusal && <Note tone="bad">{refusal}</Note>}
      <p class="hint">
        {session.token ? 'This tab has a token. ' : 'A token is kept for this tab only. '}
        {session.token && (
          <button type="button" class="link" onClick={forgetToken}>
            Forget the token
          </button>
        )}
        {!session.token && !session.isOperator && (
          <button type="button" class="link" onClick={() => attempt(signInWithPassword())}>
            Sign in as operator
          </button>
        )}
      </p>
    </form>
  );
}

/** Returns why the token is not used, or an empty text. */
async function signInWithToken(token: string, { chosen }: Session): Promise<string> {
  if (!/^[ -~]+$/.test(token)) return 'A token consists of printable ASCII characters.';
  const readable = readableTenants(await readTenantsStatus(token));
  if (!readable.length) return 'This token lacks the “read” permission.';
  if (!writeToken(token)) return 'The browser does not let this page keep a token. Allow it to store site data.';
  reloadAt(withTenants(address.value, chosen.filter((name) => readable.includes(name)).join('|')));
  return '';
}

/**
 * The server's challenge opens the browser's dialog. The browser then sends the password to all addresses beside and below
 * the one that asked for it, so that one lies at the top.
 */
async function signInWithPassword(): Promise<string> {
  // No timeout: the request waits for the user.
  await send('metrics', { cache: 'no-store', signal: new AbortController().signal });
  if (!(await readTenantsStatus()).operator) {
    return 'The server has not accepted you as an operator. Operators are the users of --web.config.file, and the holders of operator_tokens.';
  }
  location.reload();
  return '';
}

function forgetToken(): void {
  writeToken(undefined);
  reloadAt(pageOf(address.value));
}

function reloadAt(to: string): void {
  history.replaceState(null, '', to || './');
  location.reload();
}
