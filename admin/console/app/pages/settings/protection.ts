// The settings that protect objects: versioning, object lock and encryption.

import { replace, textAt, tree } from "../../api/xml";
import { at, type Setting } from "./form";

const RETENTION = "Rule/DefaultRetention";
const BY_DEFAULT = "Rule/ApplyServerSideEncryptionByDefault";

export const VERSIONING: Setting = {
  name: "versioning",
  blank: tree("VersioningConfiguration"),
  command: ["put-bucket-versioning", "versioning-configuration"],
  fields: [{ label: "versioning.keep", ...at("Status"), options: ["Enabled", "Suspended"], isRequired: true }],
};

export const LOCK: Setting = {
  name: "object-lock",
  blank: tree("ObjectLockConfiguration", [tree("ObjectLockEnabled", "Enabled")]),
  command: ["put-object-lock-configuration", "object-lock-configuration"],
  fields: [
    { label: "lock.mode", ...at(`${RETENTION}/Mode`), options: ["GOVERNANCE", "COMPLIANCE"] },
    { label: "lock.days", ...at(`${RETENTION}/Days`), kind: "number", after: /./ },
    { label: "lock.years", ...at(`${RETENTION}/Years`), kind: "number", after: /./ },
  ],
  finish(document) {
    if (!textAt(document, `${RETENTION}/Mode`)) replace(document, "Rule", []);
  },
};

export const ENCRYPTION: Setting = {
  name: "encryption",
  blank: tree("ServerSideEncryptionConfiguration", [tree("Rule", [tree("BucketKeyEnabled", "false")])]),
  command: ["put-bucket-encryption", "server-side-encryption-configuration", "delete-bucket-encryption"],
  fields: [
    { label: "encryption.kind", ...at(`${BY_DEFAULT}/SSEAlgorithm`), options: ["AES256", "aws:kms"] },
    { label: "encryption.key", ...at(`${BY_DEFAULT}/KMSMasterKeyID`), after: /kms/ },
  ],
};
