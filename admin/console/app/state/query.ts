// Pages show only what they have read from the server. After a change, they read again.

import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { admin, type ReadRoutes } from "../api/admin";
import { ApiError } from "../api/http";
import { may, sessionEnd } from "./connection";

export interface Query<T> {
  data?: T;
  error?: ApiError;
}

const RETRY_MS = 5000;
const revision = signal(0);

document.addEventListener("visibilitychange", () => document.hidden || refresh());

/** Repeats all queries on the screen. */
export function refresh() {
  revision.value++;
}

/** Runs `load` whenever `key` changes, and every `periodMs` if given. While the server is down, the last data stays. */
export function useQuery<T>(key: unknown, load: () => Promise<T | undefined>, periodMs?: number): Query<T> {
  const id = JSON.stringify(key);
  const [state, setState] = useState<Query<T> & { id?: string }>({});
  useEffect(() => {
    if (sessionEnd.value) return;
    let isCurrent = true;
    let timer: number | undefined;
    async function run() {
      const result: Query<T> = await load().then(
        (data) => ({ data }),
        (cause) => ({ error: ApiError.of(cause) }),
      );
      if (!isCurrent) return;
      const isTransient = result.error?.isTransient;
      setState((old) => ({ id, data: isTransient && old.id === id ? old.data : undefined, ...result }));
      const pauseMs = isTransient ? RETRY_MS : periodMs;
      if (pauseMs) timer = setTimeout(run, document.hidden ? 10 * pauseMs : pauseMs);
    }
    void run();
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [id, revision.value, sessionEnd.value]);
  return state.id === id ? state : {};
}

/** Polls a route of the admin API. There is no data if the user may not call it. */
export function useAdmin<R extends keyof ReadRoutes>(route: R, body?: object, periodMs = 5000): Query<ReadRoutes[R]> {
  return useQuery([route, body], async () => (may(route) ? admin<ReadRoutes[R]>(route, body) : undefined), periodMs);
}
