import { ApiError } from "../api/http";
import { ActionButton } from "../components/Action";
import { Failure } from "../components/Failure";
import { Name } from "../components/Text";
import { t } from "../text/sentences";
import { uploads, type Upload } from "./queue";

const SHOWN_MAX = 5;

/** The progress of uploads, above whichever page is open. */
export function Uploads() {
  const all = uploads.value;
  if (!all.length) return null;
  const existing = all.filter((upload) => upload.state.value === "exists");
  return (
    <section class="panel uploads" aria-label={t("upload.title")}>
      {all.slice(0, SHOWN_MAX).map((upload) => (
        <UploadRow key={upload} upload={upload} />
      ))}
      {all.length > 1 && (
        <div class="row">
          <small>{t("upload.left", { files: all.length })}</small>
          {existing.length > 1 && (
            <button onClick={() => existing.forEach((upload) => upload.proceed())}>
              {t("upload.replace_all", { files: existing.length })}
            </button>
          )}
          <ActionButton label={t("upload.cancel_all")} run={() => Promise.all(all.map((upload) => upload.cancel()))} />
        </div>
      )}
    </section>
  );
}

function UploadRow({ upload }: { upload: Upload }) {
  const { target, file } = upload;
  const state = upload.state.value;
  const share = upload.sentBytes.value / (file.size || 1);
  return (
    <div>
      <div class="row spread">
        <Name of={`${target.bucket}/${target.key}`} />
        <div class="row">
          <small>{state === "exists" ? t("upload.exists") : t("upload.progress", { share, size: file.size })}</small>
          {state === "exists" && <button onClick={() => upload.proceed()}>{t("replace")}</button>}
          {state instanceof ApiError && <button onClick={() => upload.proceed()}>{t("try_again")}</button>}
          <ActionButton look="quiet" label={t("cancel")} run={() => upload.cancel()} />
        </div>
      </div>
      {state instanceof ApiError ? (
        <Failure action={t("upload")} error={state} />
      ) : (
        <progress value={share} aria-label={file.name} />
      )}
    </div>
  );
}
