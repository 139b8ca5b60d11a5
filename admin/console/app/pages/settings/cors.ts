// Which web pages may use a bucket from a browser.

import { tree } from "../../api/xml";
import { at, wordsAt, type Setting } from "./form";

export const CORS: Setting = {
  name: "cors",
  blank: tree("CORSConfiguration"),
  command: ["put-bucket-cors", "cors-configuration", "delete-bucket-cors"],
  rules: { blank: tree("CORSRule", [tree("AllowedMethod", "GET")]) },
  fields: [
    { label: "cors.origins", ...wordsAt("AllowedOrigin"), isRequired: true },
    {
      label: "cors.methods",
      ...wordsAt("AllowedMethod"),
      options: ["GET", "HEAD", "PUT", "POST", "DELETE"],
      isRequired: true,
    },
    { label: "cors.headers", ...wordsAt("AllowedHeader") },
    { label: "cors.exposed", ...wordsAt("ExposeHeader") },
    { label: "cors.age", ...at("MaxAgeSeconds"), kind: "number" },
  ],
};
