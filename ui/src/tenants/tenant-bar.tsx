import { useEffect, useRef, useState } from 'preact/hooks';
import { Icon } from '../components/icon';
import type { Session } from './session';
import { SignIn } from './sign-in';
import { isAllTenants } from './tenant-choice';
import { TenantList } from './tenant-list';

/** Names the chosen tenants on every page, and opens the dialog that changes them. */
export function TenantBar({ session }: { session: Session }) {
  const [isOpen, setIsOpen] = useState(false);
  const { chosen } = session;
  return (
    <header class="tenant-bar">
      <button aria-haspopup="dialog" title={chosen.join(', ')} onClick={() => setIsOpen(true)}>
        {isAllTenants(chosen) ? (
          'All tenants'
        ) : (
          <>
            <span class="quiet">{chosen.length > 1 ? `${chosen.length} tenants` : 'Tenant'}</span>{' '}
            <bdi>{chosen.join(', ') || 'none'}</bdi>
          </>
        )}
        <Icon name="down" />
      </button>
      {isOpen && <TenantDialog session={session} onClose={() => setIsOpen(false)} />}
    </header>
  );
}

function TenantDialog({ session, onClose }: { session: Session; onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  const close = () => dialog.current?.close();
  return (
    <dialog
      class="tenant-dialog"
      aria-label="Tenants"
      ref={dialog}
      onClose={onClose}
      onClick={(event) => event.target === event.currentTarget && close()}
    >
      <div>
        <h2>Tenants</h2>
        {session.readable.length > 0 && <TenantList session={session} onUnchanged={close} />}
        <SignIn session={session} />
        <button class="plain square close" aria-label="Close" onClick={close}>
          <Icon name="close" />
        </button>
      </div>
    </dialog>
  );
}
