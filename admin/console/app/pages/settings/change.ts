// A change of a setting: made on the server, or written as a command.

import { ApiError } from "../../api/http";
import type { ObjectName } from "../../api/s3";
import { readSetting, writeSetting, type StoredSetting } from "../../api/settings";
import { fromXml, toXml, type Tree } from "../../api/xml";
import { awsS3, toAwsShape } from "../../text/aws";
import { ruleHolder, rulesOf, type Setting } from "./form";

/** A setting as the page read it. */
export interface Shown {
  target: ObjectName;
  setting: Setting;
  stored: StoredSetting;
}

/** One rule, or the document of a setting without rules. A new rule has no `before`, a deleted one no `after`. */
export interface Change {
  before?: Tree;
  after?: Tree;
}

export function documentOf(setting: Setting, { text }: StoredSetting): Tree {
  return text ? fromXml(text) : structuredClone(setting.blank);
}

/** Reads the setting again first, so that what others changed since the dialog opened is not overwritten. */
export async function save({ target, setting }: Shown, change: Change) {
  const stored = await readSetting(target, setting.name);
  const document = changed(setting, stored, change);
  await writeSetting(target, setting.name, { ...stored, text: isRemoved(setting, document) ? "" : toXml(document) });
}

export function commandOf({ target, setting, stored }: Shown, change: Change): string {
  const [put, flag, remove = ""] = setting.command;
  const document = changed(setting, stored, change);
  if (isRemoved(setting, document)) return awsS3(remove, target);
  return awsS3(put, target, {
    [flag]: JSON.stringify(toAwsShape(document)),
    "transition-default-minimum-object-size": stored.minimumSize?.startsWith("varies") ? stored.minimumSize : null,
  });
}

function changed(setting: Setting, stored: StoredSetting, { before, after }: Change): Tree {
  const document = documentOf(setting, stored);
  const items = setting.rules ? ruleHolder(setting, document).children : [document];
  const index = before ? items.map(toXml).indexOf(toXml(before)) : items.length;
  if (index < 0) throw new ApiError("ChangedMeanwhile");
  items.splice(index, 1, ...(after ? [after] : []));
  return setting.rules ? document : (after ?? document);
}

/** S3 refuses an empty document for a setting that can be deleted. */
function isRemoved(setting: Setting, document: Tree): boolean {
  const [, , remove] = setting.command;
  const isEmpty = setting.rules ? !rulesOf(setting, document).length : toXml(document) === toXml(setting.blank);
  return Boolean(remove) && isEmpty;
}
