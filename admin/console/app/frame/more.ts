// The pages that are loaded when one of them is first opened. They become `dist/more.js`.

export { AccessPage } from "../pages/access/AccessPage";
export { ActivityPage } from "../pages/activity/ActivityPage";
export { EncryptionPage } from "../pages/encryption/EncryptionPage";
export { UsagePage } from "../pages/usage/UsagePage";
