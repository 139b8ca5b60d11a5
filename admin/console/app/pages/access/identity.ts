// Groups and roles, and the things that belong to one: members, attached policies and its own policies.

import { iamTexts, type IamCall } from "../../api/iam";

export type Kind = "Group" | "Role";

export interface Identity {
  kind: Kind;
  name: string;
}

/** What an identity can have several of, and the actions of IAM that list, add and remove one. */
export interface Belonging {
  /** The key of its sentences. */
  title: string;
  /** The parameter that names one in the actions. */
  parameter: string;
  list: [action: string, element: string];
  add: string;
  remove: string;
  /** Lists those that can be added. A policy of its own is written instead. */
  candidates?: [action: string, element: string];
}

const MEMBERS: Belonging = {
  title: "identity.members",
  parameter: "UserName",
  list: ["GetGroup", "UserName"],
  add: "AddUserToGroup",
  remove: "RemoveUserFromGroup",
  candidates: ["ListUsers", "UserName"],
};

export function belongingsOf(kind: Kind): Belonging[] {
  const attached: Belonging = {
    title: "identity.attached",
    parameter: "PolicyArn",
    list: [`ListAttached${kind}Policies`, "PolicyArn"],
    add: `Attach${kind}Policy`,
    remove: `Detach${kind}Policy`,
    candidates: ["ListPolicies", "Arn"],
  };
  const own: Belonging = {
    title: "identity.inline",
    parameter: "PolicyName",
    list: [`List${kind}Policies`, "member"],
    add: `Put${kind}Policy`,
    remove: `Delete${kind}Policy`,
  };
  return kind === "Group" ? [MEMBERS, attached, own] : [attached, own];
}

export function callOn({ kind, name }: Identity, action: string, parameters: Record<string, string> = {}): IamCall {
  return [action, { [`${kind}Name`]: name, ...parameters }];
}

export function listBelongings(identity: Identity, { list: [action, element] }: Belonging): Promise<string[]> {
  return iamTexts(element, ...callOn(identity, action));
}

/** The calls that delete an identity: IAM refuses that while anything belongs to it. */
export async function deletionOf(identity: Identity): Promise<IamCall[]> {
  const removals = belongingsOf(identity.kind).map(async (belonging) => {
    const all = await listBelongings(identity, belonging);
    return all.map((one) => callOn(identity, belonging.remove, { [belonging.parameter]: one }));
  });
  return [...(await Promise.all(removals)).flat(), callOn(identity, `Delete${identity.kind}`)];
}
