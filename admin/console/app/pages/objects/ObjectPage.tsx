import { ApiError } from "../../api/http";
import { metadataOf } from "../../api/metadata";
import { s3, type ObjectName } from "../../api/s3";
import { DialogButton } from "../../components/Dialog";
import { Facts, type Fact } from "../../components/Facts";
import { Loaded } from "../../components/Failure";
import { Heading, Section } from "../../components/Heading";
import { Name } from "../../components/Text";
import { useQuery } from "../../state/query";
import { bytes, past } from "../../text/format";
import { t } from "../../text/sentences";
import { SettingSection } from "../settings/SettingSection";
import { TAGS } from "../settings/tags";
import { Breadcrumbs } from "./Breadcrumbs";
import { MetadataDialog } from "./MetadataDialog";
import { ObjectActions } from "./ObjectTable";
import { Preview } from "./Preview";
import { VersionTable } from "./VersionTable";

/** One object: what is in it, what is known about it, its tags and its versions. */
export function ObjectPage({ object }: { object: ObjectName }) {
  const { bucket, key } = object;
  const prefix = key.replace(/[^/]*$/, "");
  const name = key.slice(prefix.length);
  const query = useQuery(object, () => headersOf(object));
  return (
    <>
      <Heading title={<Breadcrumbs bucket={bucket} prefix={prefix} last={<Name of={name || "./"} />} />}>
        {query.data && <ObjectActions object={object} />}
      </Heading>
      <Loaded query={query}>
        {(headers) =>
          headers ? (
            <>
              <Preview key={headers.get("etag")} object={object} headers={headers} />
              <Section
                title={t("object.metadata")}
                tools={
                  <DialogButton label={t("access.change")}>
                    <MetadataDialog object={object} headers={headers} />
                  </DialogButton>
                }
              >
                <Facts of={factsOf(headers)} />
              </Section>
              <SettingSection target={object} setting={TAGS} />
            </>
          ) : (
            <p class="empty">{t("object.absent")}</p>
          )
        }
      </Loaded>
      <Section title={t("versions")}>
        <VersionTable isOneObject bucket={bucket} prefix={prefix} beginning={name} />
      </Section>
    </>
  );
}

/** Null if the object has no current version. */
async function headersOf(object: ObjectName): Promise<Headers | null> {
  try {
    return (await s3("HEAD", object)).headers;
  } catch (cause) {
    // The response to a HEAD has no body that could name the error.
    const { status, requestId } = ApiError.of(cause);
    if (status === 404) return null;
    throw status === 403 ? new ApiError("AccessDenied", "", status, requestId) : cause;
  }
}

function factsOf(headers: Headers): Fact[] {
  const stored = metadataOf(headers).map(([name, value]): Fact => [<Name of={name} />, <Name of={value} />]);
  return [
    [t("size"), bytes(Number(headers.get("content-length")))],
    [t("objects.changed"), past(Date.parse(headers.get("last-modified") ?? ""))],
    ...stored,
  ];
}
