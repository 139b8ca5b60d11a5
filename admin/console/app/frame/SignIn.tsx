import { useSignal } from "@preact/signals";
import { signIn } from "../api/session";
import { useAction } from "../components/Action";
import { useModal } from "../components/Dialog";
import { Failure } from "../components/Failure";
import { Field } from "../components/Fields";
import { Prose } from "../components/Text";
import { session, sessionEnd } from "../state/connection";
import { t } from "../text/sentences";
import { Preferences } from "./Preferences";

/** Covers the whole window. The pages and dialogs of an ended session wait underneath. */
export function SignIn() {
  const cover = useModal();
  const accessKey = useSignal(session.value?.access_key ?? "");
  const secretKey = useSignal("");
  const { isBusy, error, start } = useAction();
  function submit(event: Event) {
    event.preventDefault();
    void start(() => signIn(accessKey.value.trim(), secretKey.value.trim()));
  }
  return (
    <dialog ref={cover} class="cover" aria-label={t("sign_in.title")} onClose={() => cover.current?.showModal()}>
      <form class="stack" onSubmit={submit}>
        <h1 class="logo">{t("sign_in.title")}</h1>
        {sessionEnd.value && <p class="banner">{t(`error.${sessionEnd.value}`)}</p>}
        <Field label={t("access_key")} model={accessKey} autocomplete="username" />
        <Field label={t("secret_key")} model={secretKey} type="password" autocomplete="current-password" />
        <Failure action={t("sign_in")} error={error} />
        <button class="primary" aria-busy={isBusy}>
          {t("sign_in")}
        </button>
        <small>
          <Prose of={t("sign_in.hint")} />
        </small>
        <Preferences />
      </form>
    </dialog>
  );
}
