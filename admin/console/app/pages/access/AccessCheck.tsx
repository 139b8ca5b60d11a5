import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Sentence } from "../../api/types";
import { Loaded } from "../../components/Failure";
import { Choice, Field } from "../../components/Fields";
import { Section } from "../../components/Heading";
import { Prose } from "../../components/Text";
import { useQuery } from "../../state/query";
import { t } from "../../text/sentences";

const ACTIONS = ["GetObject", "PutObject", "DeleteObject", "ListBucket"];

/** "May X do Y, and why?", answered by the code that decides real requests. */
export function AccessCheck({ keys, buckets }: { keys: [id: string, label: string][]; buckets: string[] }) {
  const accessKey = useSignal("");
  const action = useSignal("GetObject");
  const bucket = useSignal(buckets[0] ?? "");
  const object = useSignal("example.txt");
  const isOnBucket = action.value === "ListBucket";
  const question = {
    access_key: accessKey.value || null,
    action: `s3:${action.value}`,
    bucket: bucket.value,
    key: isOnBucket ? null : object.value,
  };
  const decision = useQuery(question, () => admin<{ why: Sentence }>("POST /v1/access/check", question));
  return (
    <Section title={t("check.title")}>
      <div class="columns">
        <Choice label={t("check.who")} model={accessKey} options={[["", t("check.anonymous")], ...keys]} />
        <Choice label={t("check.action")} model={action} options={ACTIONS.map((name) => [name, t(`check.${name}`)])} />
        <Choice label={t("bucket")} model={bucket} options={buckets.map((name) => [name, name])} />
        <Field label={t("check.object")} model={object} disabled={isOnBucket} />
      </div>
      <div class="panel" aria-live="polite">
        <Loaded query={decision}>
          {({ why }) => (
            <p>
              <Prose of={why} />
            </p>
          )}
        </Loaded>
      </div>
    </Section>
  );
}
