// Which objects of a bucket are sent to which remote.

import { admin } from "../../api/admin";
import { find, replace, tree } from "../../api/xml";
import { may } from "../../state/connection";
import { at, type Place, type Setting } from "./form";
import { PREFIX } from "./lifecycle";

const SWITCH = ["Enabled", "Disabled"];
const DESTINATION = at("Destination/Bucket");
const REMOTE: Place = {
  get: (rule) => DESTINATION.get(rule).replace(/.*:/, ""),
  set: (rule, name) => DESTINATION.set(rule, name && `arn:aws:s3:::${name}`),
};

/** A rule of S3's first schema has no filter, and must not get one. */
const RULE_PREFIX: Place = {
  get: PREFIX.get,
  set: (rule, prefix) => (find(rule, "Filter").length ? PREFIX.set(rule, prefix) : replace(rule, "Prefix", [prefix])),
};

export const REPLICATION: Setting = {
  name: "replication",
  blank: tree("ReplicationConfiguration", [tree("Role")]),
  command: ["put-bucket-replication", "replication-configuration", "delete-bucket-replication"],
  rules: {
    blank: tree("Rule", [
      tree("Status", "Enabled"),
      tree("Priority", "1"),
      tree("Filter"),
      tree("DeleteMarkerReplication", [tree("Status", "Enabled")]),
      tree("ExistingObjectReplication", [tree("Status", "Enabled")]),
    ]),
  },
  fields: [
    { label: "name", ...at("ID"), isRequired: true },
    { label: "replication.remote", ...REMOTE, suggest: remoteNames, isRequired: true },
    { label: "rule.active", ...at("Status"), options: SWITCH, isRequired: true },
    { label: "rule.prefix", ...RULE_PREFIX },
    { label: "replication.existing", ...at("ExistingObjectReplication/Status"), options: SWITCH },
    { label: "replication.deletions", ...at("DeleteMarkerReplication/Status"), options: SWITCH },
    { label: "replication.kms", ...at("SourceSelectionCriteria/SseKmsEncryptedObjects/Status"), options: SWITCH },
    { label: "replication.priority", ...at("Priority"), kind: "number" },
  ],
};

async function remoteNames() {
  if (!may("GET /v1/remotes")) return undefined;
  return (await admin<{ remotes: { name: string }[] }>("GET /v1/remotes")).remotes.map(({ name }) => name);
}
