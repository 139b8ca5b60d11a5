import { signal } from "@preact/signals";
import { isValidElement, type ComponentChildren, type VNode } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { t } from "../text/sentences";
import { ChangeButton, useAction, type ButtonProps } from "./Action";
import { Command } from "./Command";
import { Failure } from "./Failure";

/** The open dialog. It lives outside the pages, so that new data never discards what was typed. */
export const dialog = signal<VNode | undefined>(undefined);

export function closeDialog() {
  dialog.value = undefined;
}

export function DialogButton({ children, ...button }: ButtonProps & { children: VNode }) {
  return <ChangeButton {...button} onClick={() => (dialog.value = children)} />;
}

interface DialogProps {
  title: string;
  children?: ComponentChildren;
}

/** A dialog that only informs. */
export function InfoDialog({ title, children }: DialogProps) {
  return (
    <Modal title={title}>
      <div class="stack">
        {children}
        <div class="row end">
          <button onClick={closeDialog}>{t("close")}</button>
        </div>
      </div>
    </Modal>
  );
}

interface ChangeDialogProps extends DialogProps {
  /** What follows from the change, and whether it can be undone. */
  consequence: string;
  /** The same change on the command line. */
  command: string;
  confirm: string;
  /** Makes the change. It may return the next dialog. */
  run: () => Promise<unknown>;
}

export function ChangeDialog({ title, children, consequence, command, confirm, run }: ChangeDialogProps) {
  const { isBusy, error, start } = useAction();
  function submit(event: Event) {
    event.preventDefault();
    const own = dialog.value;
    void start(async () => {
      const next = await run();
      if (isValidElement(next)) dialog.value = next;
      else if (dialog.value === own) closeDialog();
    });
  }
  return (
    <Modal title={title}>
      <form class="stack" onSubmit={submit}>
        {children}
        <p>{consequence}</p>
        <Command label={t("as_command")} line={command} />
        <Failure action={title} error={error} />
        <div class="row end">
          <button type="button" onClick={closeDialog}>
            {t("cancel")}
          </button>
          <ChangeButton look="primary" label={confirm} isBusy={isBusy} />
        </div>
      </form>
    </Modal>
  );
}

/** Shows a `<dialog>` as long as the calling component exists, then gives the focus back. */
export function useModal() {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const shown = element.current;
    shown?.showModal();
    return () => shown?.close();
  }, []);
  return element;
}

function Modal({ title, children }: DialogProps) {
  const id = useId();
  return (
    <dialog ref={useModal()} aria-labelledby={id} onCancel={closeDialog}>
      <h2 id={id}>{title}</h2>
      {children}
    </dialog>
  );
}
