// Lines for the AWS command line, for what `bixi` has no command for.

import type { ObjectName } from "../api/s3";
import type { Tree } from "../api/xml";
import { s3Url } from "../state/connection";
import { sh } from "./shell";

type Flags = Record<string, string | null | undefined>;

/** The elements that its JSON has as lists, under their plural. */
const LISTS =
  /^(CORSRule|FilterRule|Event|Allowed.*|ExposeHeader|.*Transition|(Queue|Topic|LambdaFunction)Configuration)$/;
const RENAMED: Record<string, string> = {
  CloudFunctionConfiguration: "LambdaFunctionConfiguration",
  CloudFunction: "LambdaFunctionArn",
  Queue: "QueueArn",
  Topic: "TopicArn",
  S3Key: "Key",
};
const NOT_TEXT = /Priority|Days|Years|Seconds|ObjectSize|NewerNoncurrent|DeleteMarker|BucketKeyEnabled/;
const CONTAINERS = ["Filter", "And", "Rule", "S3Key", "TagSet", "NotificationConfiguration"];

/** A flag without a value is left out. */
export function aws(service: string, action: string, flags: Flags): string {
  // The command would take a separate value that begins with a hyphen for a flag.
  const words = Object.entries(flags).map(([flag, value]) =>
    value ? ` --${flag}${value.startsWith("-") ? "=" : " "}${sh`${value}`}` : "",
  );
  return sh`aws --endpoint-url ${s3Url()} ${service} ${action}` + words.join("");
}

export function awsS3(action: string, { bucket, key }: ObjectName, flags: Flags = {}): string {
  return aws("s3api", action, { bucket, key, ...flags });
}

/** The line for an action of the IAM API: `GroupName` becomes `--group-name`. */
export function awsIam(action: string, parameters: Record<string, string>): string {
  const hyphenate = (name: string) => name.replace(/\B[A-Z]/g, "-$&").toLowerCase();
  const flags = Object.entries(parameters).map(([name, value]) => [hyphenate(name), value]);
  return aws("iam", hyphenate(action), Object.fromEntries(flags));
}

/** A document of S3 in the shape that the command takes as JSON. */
export function toAwsShape({ name: parent, text, children }: Tree): unknown {
  if (parent === "TagSet" || parent === "RoutingRules") return children.map(toAwsShape);
  if (!children.length && !CONTAINERS.includes(parent)) {
    return NOT_TEXT.test(parent) && /^(0|[1-9]\d*|true|false)$/.test(text) ? JSON.parse(text) : text;
  }
  const shape: Record<string, unknown> = {};
  for (const child of children) {
    const name = RENAMED[child.name] ?? child.name;
    const isPlural =
      LISTS.test(name) || (name === "Tag" && parent === "And") || (name === "Rule" && !parent.includes("Lock"));
    const key = isPlural ? `${name}s` : name;
    const value = toAwsShape(child);
    shape[key] = isPlural || name === "EncryptionType" ? [shape[key] ?? [], value].flat() : value;
  }
  return shape;
}
