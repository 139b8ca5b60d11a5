// Which events of a bucket go to which of the operator's targets.

import { admin } from "../../api/admin";
import type { Target } from "../../api/types";
import { find, replace, textAt, tree, type Tree } from "../../api/xml";
import { may } from "../../state/connection";
import { at, wordsAt, type Place, type Setting } from "./form";

const EVENTS = ["ObjectCreated", "ObjectRemoved", "ObjectTagging", "LifecycleExpiration"].map((kind) => `s3:${kind}:*`);
const FILTERS = "Filter/S3Key/FilterRule";

/** The ARN of a queue, a topic or a function. Only the target's name in it matters. */
const arn = (rule: Tree) => at(rule.name.replace("Configuration", ""));
const TARGET: Place = {
  get(rule) {
    const parts = arn(rule).get(rule).split(":");
    return parts.at(parts[1] === "minio" ? 4 : -1) ?? "";
  },
  set: (rule, name) => arn(rule).set(rule, name && `arn:aws:sqs:::${name}`),
};

/** S3 keeps these values URL-encoded. */
function filter(name: string): Place {
  const isMeant = (term: Tree) => textAt(term, "Name").toLowerCase() === name;
  return {
    get(rule) {
      const encoded = textAt(find(rule, FILTERS).find(isMeant), "Value");
      return new URLSearchParams(`value=${encoded.replaceAll("&", "%26")}`).get("value") ?? "";
    },
    set(rule, value) {
      const terms = find(rule, FILTERS).flatMap((term) => (isMeant(term) ? [] : [term.children]));
      if (value) terms.push([tree("Name", name), tree("Value", value.replace(/[%+]/g, encodeURIComponent))]);
      replace(rule, FILTERS, terms);
    },
  };
}

export const NOTIFICATION: Setting = {
  name: "notification",
  blank: tree("NotificationConfiguration"),
  command: ["put-bucket-notification-configuration", "notification-configuration"],
  rules: { blank: tree("QueueConfiguration", [tree("Event", "s3:ObjectCreated:*")]) },
  fields: [
    { label: "name", ...at("Id"), isRequired: true },
    { label: "notification.target", ...TARGET, suggest: targetNames, isRequired: true },
    { label: "notification.events", ...wordsAt("Event"), options: EVENTS, isRequired: true },
    { label: "rule.prefix", ...filter("prefix") },
    { label: "rule.suffix", ...filter("suffix") },
  ],
};

async function targetNames() {
  if (!may("GET /v1/event-targets")) return undefined;
  return (await admin<{ targets: Target[] }>("GET /v1/event-targets")).targets.map(({ name }) => name);
}
