// Signing in as a person, by LDAP or OIDC. Both yield a temporary key, which begins a session and is not kept.

import { anonymousRequest, ApiError } from "./http";
import { signIn } from "./session";
import type { Credentials } from "./signature";

export interface Providers {
  /** The provider's label. */
  oidc: string | null;
  ldap: boolean;
}

/** What a tab keeps while it is at the provider. */
interface KeptFlow {
  flow: string;
  hash: string;
  role?: string;
}

const FLOW = "sign-in";
/** The code of a refusal that is explained by its own message. */
const REFUSED = "SignInRefused";

let arrival: (KeptFlow & { query: URLSearchParams }) | undefined;

export function readProviders(): Promise<Providers> {
  return call("GET", "");
}

/** Returns the roles to choose from, or none if the session has begun. */
export function signInByLdap(user: string, password: string, role?: string): Promise<string[]> {
  return beginSession("/ldap", { user, password, role });
}

/** Leaves the console for the provider's page. */
export async function startOidc(role?: string) {
  const { url, flow } = await call<{ url: string; flow: string }>("POST", "/oidc/start", {
    redirect_uri: `${location.origin}/`,
  });
  sessionStorage.setItem(FLOW, JSON.stringify({ flow, hash: location.hash, role } satisfies KeptFlow));
  location.assign(url);
}

/** Takes the provider's answer out of the address and the history. Returns whether this tab has asked for it. */
export function receiveOidcAnswer(): boolean {
  const query = new URLSearchParams(location.search);
  if (!query.has("code") && !query.has("error")) return false;
  const kept = JSON.parse(sessionStorage.getItem(FLOW) ?? "null") as KeptFlow | null;
  sessionStorage.removeItem(FLOW);
  history.replaceState(null, "", `/${kept?.hash ?? location.hash}`);
  dispatchEvent(new Event("hashchange"));
  if (kept) arrival = { ...kept, query };
  return Boolean(kept);
}

/** Uses the provider's answer once, if there is one. Returns the roles to choose from, if the person has several. */
export async function finishOidc(): Promise<string[]> {
  if (!arrival) return [];
  const { flow, role, query } = arrival;
  arrival = undefined;
  if (query.has("error")) throw new ApiError(REFUSED, query.get("error_description") || query.get("error") || "");
  return beginSession("/oidc/finish", { flow, code: query.get("code"), state: query.get("state") ?? "", role });
}

async function beginSession(path: string, body: object): Promise<string[]> {
  const { roles, credentials } = await call<{ roles: string[]; credentials: Credentials | null }>("POST", path, body);
  if (!credentials) return roles;
  await signIn(credentials);
  return [];
}

async function call<T>(method: string, path: string, body?: object): Promise<T> {
  try {
    const options = body ? { body: JSON.stringify(body), headers: { "content-type": "application/json" } } : {};
    return JSON.parse((await anonymousRequest(method, `/console/sign-in${path}`, options)).text) as T;
  } catch (cause) {
    // The console's advice for AccessDenied is about keys.
    const { code, message, status, requestId } = ApiError.of(cause);
    throw new ApiError(code === "AccessDenied" ? REFUSED : code, message, status, requestId);
  }
}
