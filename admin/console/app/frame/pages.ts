// The pages, in the order of the menu.

import type { ComponentType } from "preact";
import { FilesPage } from "../pages/files/FilesPage";
import { MachinesPage } from "../pages/machines/MachinesPage";
import { ObjectsPage } from "../pages/objects/ObjectsPage";
import { OverviewPage } from "../pages/overview/OverviewPage";
import { VolumesPage } from "../pages/volumes/VolumesPage";
import { may } from "../state/connection";
import { route } from "../state/route";
import { onDemand } from "./onDemand";

export interface Page {
  name: string;
  /** `path` is the rest of the address. */
  View: ComponentType<{ path: string[] }>;
  isAllowed: () => boolean;
}

export const PAGES: Page[] = [
  { name: "overview", View: OverviewPage, isAllowed: () => may("GET /v1/overview") },
  { name: "objects", View: ObjectsPage, isAllowed: () => true },
  { name: "volumes", View: VolumesPage, isAllowed: () => may("GET /v1/volumes") },
  { name: "files", View: FilesPage, isAllowed: () => may("GET /v1/trees") },
  { name: "machines", View: MachinesPage, isAllowed: () => may("GET /v1/machines") },
  { name: "access", View: onDemand("AccessPage"), isAllowed: () => may("GET /v1/access") },
  {
    name: "activity",
    View: onDemand("ActivityPage"),
    isAllowed: () => may("POST /v1/events") || may("POST /v1/audit"),
  },
  { name: "usage", View: onDemand("UsagePage"), isAllowed: () => may("POST /v1/usage/report") },
  { name: "encryption", View: onDemand("EncryptionPage"), isAllowed: () => may("GET /v1/encryption") },
];

export function currentPage(): Page | undefined {
  const [name] = route.value;
  return PAGES.find((page) => (name ? page.name === name : page.isAllowed()));
}
