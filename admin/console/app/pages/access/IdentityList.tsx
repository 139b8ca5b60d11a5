import { iamTexts } from "../../api/iam";
import { DialogButton } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Section } from "../../components/Heading";
import { Table } from "../../components/Table";
import { Name } from "../../components/Text";
import { useQuery } from "../../state/query";
import { href } from "../../state/route";
import { t } from "../../text/sentences";
import type { Kind } from "./identity";
import { NewIdentity } from "./identityDialogs";

/** The groups or the roles of the user's own account. */
export function IdentityList({ kind }: { kind: Kind }) {
  const query = useQuery(kind, () => iamTexts(`${kind}Name`, `List${kind}s`));
  const link = (name: string) => (
    <a href={href("access", kind.toLowerCase(), name)}>
      <Name of={name} />
    </a>
  );
  const tools = (
    <DialogButton label={t(`${kind}.new`)}>
      <NewIdentity kind={kind} />
    </DialogButton>
  );
  return (
    <Section title={t(`${kind}.all`)} tools={tools}>
      <Loaded query={query}>
        {(names) =>
          names.length ? (
            <Table rows={names} rowKey={String} columns={[{ title: t("name"), cell: link }]} />
          ) : (
            <p class="soft">{t(`${kind}.about`)}</p>
          )
        }
      </Loaded>
    </Section>
  );
}
