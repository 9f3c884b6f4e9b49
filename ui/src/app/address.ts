// The address holds everything that a link should bring back. All pages lie one level deep; `page?search` names one.
import { Observable, useObservable } from './observable';

function readAddress(): string {
  return location.pathname.split('/').pop() + location.search;
}

/** The last part of the path with its query string, such as `targets?show=down`. */
export const address = new Observable(readAddress());
addEventListener('popstate', () => address.set(readAddress()));

/** The tenants of this page, as `a` or `a|b`. Empty while tenants are off. */
let tenants = '';

/** From now on, the address and all links name these tenants. */
export function keepTenantsInAddress(chosen: string): void {
  tenants = chosen;
  replaceAddress(address.value);
}

/** The tenants that a query string names. */
export function tenantsOf(search: string): string {
  return new URLSearchParams(search).get('tenant') ?? '';
}

/** Whether a link with this query string needs a page of its own. */
export function namesOtherTenants(search: string): boolean {
  return ![tenants, ''].includes(tenantsOf(search));
}

/** The address `to` for other tenants, or for none. */
export function withTenants(to: string, others: string): string {
  const page = pageOf(to);
  const search = new URLSearchParams(to.slice(page.length));
  if (others) search.set('tenant', others);
  else search.delete('tenant');
  return search.size ? `${page}?${search}` : page;
}

export function withOwnTenants(to: string): string {
  return tenants ? withTenants(to, tenants) : to;
}

/** Adds an entry to the browser's history. */
export function navigate(target: string): void {
  const to = withOwnTenants(target);
  if (to === address.value) return;
  history.pushState(null, '', to || './');
  address.set(readAddress());
}

/** Changes the address without an entry in the history. */
export function replaceAddress(target: string): void {
  const to = withOwnTenants(target);
  if (to === address.value) return;
  history.replaceState(null, '', to || './');
  address.set(readAddress());
}

export function pageOf(address: string): string {
  return address.split('?')[0];
}

/** All after the first `?`. An expression may contain further ones. */
export function searchOf(address: string): string {
  return address.slice(pageOf(address).length + 1);
}

/** Changes one parameter of the address, or removes it, without an entry in the history. */
export function setParameter(name: string, value: string | undefined): void {
  const search = new URLSearchParams(searchOf(address.value));
  if (value) search.set(name, value);
  else search.delete(name);
  replaceAddress(pageOf(address.value) + (search.size ? `?${search}` : ''));
}

/** The parameters of the address. */
export function useSearch(): URLSearchParams {
  return new URLSearchParams(searchOf(useObservable(address)));
}

/** `page` with the parameters that are not empty. */
export function link(page: string, parameters: Record<string, string | undefined> = {}): string {
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) if (value) search.set(name, value);
  return withOwnTenants(search.size ? `${page}?${search}` : page);
}

/** The Query page with an expression. */
export function queryLink(expression: string, parameters: Record<string, string | undefined> = {}): string {
  const search = new URLSearchParams({ 'g0.expr': expression });
  for (const [name, value] of Object.entries(parameters)) if (value) search.set(`g0.${name}`, value);
  return withOwnTenants(`query?${search}`);
}
