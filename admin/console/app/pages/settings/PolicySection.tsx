import { ApiError } from "../../api/http";
import { accountId } from "../../api/iam";
import { readSetting, writeSetting } from "../../api/settings";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Section } from "../../components/Heading";
import { PolicyDialog, PolicyText } from "../../components/PolicyDialog";
import { useQuery } from "../../state/query";
import { awsS3 } from "../../text/aws";
import { allowing } from "../../text/policy";
import { t } from "../../text/sentences";

export function PolicySection({ bucket }: { bucket: string }) {
  const target = { bucket, key: "" };
  const read = async () => (await readSetting(target, "policy")).text;
  const query = useQuery("policy", read);
  const stored = query.data;
  const account = useQuery("account", accountId).data;
  async function save(text: string) {
    if ((await read()) !== stored) throw new ApiError("ChangedMeanwhile");
    await writeSetting(target, "policy", { text });
  }
  // The example is refused until it names a user, so saving it unread opens the bucket to nobody.
  const example = allowing({
    Principal: { AWS: `arn:aws:iam::${account}:user/NAME` },
    Action: "s3:GetObject",
    Resource: `arn:aws:s3:::${bucket}/*`,
  });
  const tools = stored !== undefined && account && (
    <>
      {stored && (
        <DialogButton look="quiet" label={t("delete")}>
          <ChangeDialog
            title={t("policy")}
            consequence={t("policy.delete")}
            command={awsS3("delete-bucket-policy", target)}
            confirm={t("delete")}
            run={() => save("")}
          />
        </DialogButton>
      )}
      <DialogButton label={t("access.change")}>
        <PolicyDialog
          title={t("policy")}
          initial={stored || example}
          consequence={t("policy.about")}
          command={(policy) => awsS3("put-bucket-policy", target, { policy })}
          save={save}
        />
      </DialogButton>
    </>
  );
  return (
    <Section title={t("policy")} tools={tools}>
      <Loaded query={query}>
        {(text) => (text ? <PolicyText text={text} /> : <p class="soft">{t("policy.none")}</p>)}
      </Loaded>
    </Section>
  );
}
