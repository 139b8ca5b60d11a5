// Calls to IAM. A key for an app is an IAM user with one managed policy that names its buckets.

import { field, parseXml, request } from "./http";

export type Right = "none" | "read" | "write";
export type BucketRights = Map<string, Right>;

export type IamCall = [action: string, parameters: Record<string, string>];

export interface NewKey {
  accessKey: string;
  secretKey: string;
}

const READ = ["s3:GetObject", "s3:GetBucketLocation", "s3:List*"];
const ACTIONS = { read: READ, write: [...READ, "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"] };

/** What must go before a user can be deleted: the action that lists it, its element, its parameter, and its removal. */
const BELONGINGS = [
  ["ListAccessKeys", "AccessKeyId", "AccessKeyId", "DeleteAccessKey"],
  ["ListAttachedUserPolicies", "PolicyArn", "PolicyArn", "DetachUserPolicy"],
  ["ListUserPolicies", "member", "PolicyName", "DeleteUserPolicy"],
  ["ListGroupsForUser", "GroupName", "GroupName", "RemoveUserFromGroup"],
] as const;

export function policyName(user: string): string {
  return `${user}-buckets`;
}

/** The policy that grants these rights; undefined if there are none. */
export function policyDocument(rights: BucketRights): string | undefined {
  const Statement = Object.entries(ACTIONS).flatMap(([right, Action]) => {
    const buckets = [...rights.keys()].filter((bucket) => rights.get(bucket) === right);
    const Resource = buckets.flatMap((bucket) => [`arn:aws:s3:::${bucket}`, `arn:aws:s3:::${bucket}/*`]);
    return buckets.length ? [{ Effect: "Allow", Action, Resource }] : [];
  });
  return Statement.length ? JSON.stringify({ Version: "2012-10-17", Statement }) : undefined;
}

export async function createUser(UserName: string, rights: BucketRights): Promise<NewKey> {
  await iam("CreateUser", { UserName });
  try {
    await setRights(UserName, rights);
    const key = await iam("CreateAccessKey", { UserName });
    return { accessKey: field(key, "AccessKeyId"), secretKey: field(key, "SecretAccessKey") };
  } catch (error) {
    // A user without a key would block the next attempt.
    await deleteUser(UserName);
    throw error;
  }
}

export async function setRights(UserName: string, rights: BucketRights) {
  const PolicyDocument = policyDocument(rights);
  const PolicyArn = await attachedPolicy(UserName);
  if (PolicyArn && PolicyDocument) {
    // A new version takes effect in one step, so a running app keeps the rights that stay.
    const VersionId = field(await iam("GetPolicy", { PolicyArn }), "DefaultVersionId");
    await iam("CreatePolicyVersion", { PolicyArn, PolicyDocument, SetAsDefault: "true" });
    await iam("DeletePolicyVersion", { PolicyArn, VersionId });
  } else if (PolicyArn) {
    await iam("DetachUserPolicy", { UserName, PolicyArn });
    await iam("DeletePolicy", { PolicyArn });
  } else if (PolicyDocument) {
    const policy = await iam("CreatePolicy", { PolicyName: policyName(UserName), PolicyDocument });
    await iam("AttachUserPolicy", { UserName, PolicyArn: field(policy, "Arn") });
  }
}

export async function deleteUser(UserName: string) {
  const PolicyArn = await attachedPolicy(UserName);
  for (const [listing, element, parameter, removal] of BELONGINGS) {
    for (const found of (await iam(listing, { UserName })).querySelectorAll(element)) {
      await iam(removal, { UserName, [parameter]: found.textContent });
    }
  }
  await iam("DeleteUser", { UserName });
  if (PolicyArn) await iam("DeletePolicy", { PolicyArn });
}

async function attachedPolicy(UserName: string): Promise<string | undefined> {
  const attached = (await iam("ListAttachedUserPolicies", { UserName })).querySelectorAll("member");
  const own = [...attached].find((policy) => field(policy, "PolicyName") === policyName(UserName));
  return own && field(own, "PolicyArn");
}

/** The texts of an element on all pages of a listing. */
export async function iamTexts(element: string, action: string, parameters = {}): Promise<string[]> {
  const xml = await iam(action, { ...parameters, MaxItems: "1000" });
  const texts = [...xml.querySelectorAll(element)].map((found) => found.textContent);
  const Marker = field(xml, "Marker");
  return Marker ? texts.concat(await iamTexts(element, action, { ...parameters, Marker })) : texts;
}

export async function accountId(): Promise<string> {
  return field(await iam("GetCallerIdentity", { Version: "2011-06-15" }), "Account");
}

export async function iam(Action: string, parameters: Record<string, string>): Promise<Document> {
  const body = new URLSearchParams({ Action, Version: "2010-05-08", ...parameters });
  return parseXml((await request("POST", "/console/s3/", { body })).text);
}
