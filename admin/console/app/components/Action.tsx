import { useState } from "preact/hooks";
import { ApiError } from "../api/http";
import { isReadOnly, silentSince } from "../state/connection";
import { refresh } from "../state/query";
import { t } from "../text/sentences";
import { Failure } from "./Failure";

export interface ButtonProps {
  label: string;
  look?: "primary" | "quiet";
  /** The action needs room, so it is off while the cluster is read-only. */
  writes?: boolean;
}

/** Runs one action at a time, keeps its error, and has the pages read its result back. */
export function useAction() {
  const [state, setState] = useState<{ isBusy?: boolean; error?: ApiError }>({});
  async function start(action: () => unknown) {
    if (state.isBusy) return;
    setState({ isBusy: true });
    try {
      await action();
      setState({});
    } catch (error) {
      setState({ error: ApiError.of(error) });
    }
    refresh();
  }
  return { ...state, start };
}

/** A button that is off, and says why, while its change cannot be made. Without `onClick` it submits its form. */
export function ChangeButton({
  label,
  look,
  writes,
  isBusy,
  onClick,
}: ButtonProps & { isBusy?: boolean; onClick?: () => void }) {
  let obstacle: string | undefined;
  if (writes && isReadOnly.value) obstacle = t("read_only");
  if (silentSince.value) obstacle = t("error.NoAnswer");
  return (
    <button
      type={onClick ? "button" : "submit"}
      class={look}
      disabled={Boolean(obstacle)}
      title={obstacle}
      aria-busy={isBusy}
      onClick={onClick}
    >
      {label}
    </button>
  );
}

/** A button that acts at once, and shows a failure beside itself. */
export function ActionButton({ run, ...button }: ButtonProps & { run: () => unknown }) {
  const { isBusy, error, start } = useAction();
  return (
    <>
      <ChangeButton {...button} isBusy={isBusy} onClick={() => start(run)} />
      <Failure action={button.label} error={error} />
    </>
  );
}
