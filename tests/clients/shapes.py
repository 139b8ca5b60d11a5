"""Checks raw responses against botocore's service model. botocore itself skips elements that it does not know."""

from xml.etree import ElementTree


def checked(client):
    """Makes every successful call of the client assert that its response has the model's shape."""
    client.meta.events.register("after-call.*.*", check_response)
    return client


def check_response(http_response, parsed, model, **_) -> None:
    shape = model.output_shape
    if http_response.status_code >= 300 or shape is None:
        return
    for name, member in shape.members.items():
        if member.serialization.get("location") == "header" and name in parsed and getattr(member, "enum", None):
            assert parsed[name] in member.enum, (name, parsed[name])
    shape = shape.members.get(shape.serialization.get("payload"), shape)
    if shape.type_name == "structure" and http_response.content:
        root = ElementTree.fromstring(http_response.content)
        wrapper = shape.serialization.get("resultWrapper")
        check_element(root.find(f"{{*}}{wrapper}") if wrapper else root, shape, model.name)


def check_element(element, shape, path: str) -> None:
    if shape.type_name == "structure":
        check_structure(element, shape, path)
    elif shape.type_name == "list":
        for item in [element] if shape.serialization.get("flattened") else element:
            check_element(item, shape.member, path)
    elif shape.type_name != "map":
        allowed = ["true", "false"] if shape.type_name == "boolean" else getattr(shape, "enum", None)
        # AWS's documentation and AWS itself contradict the model here.
        allowed = ["Policy"] if shape.name == "PermissionsBoundaryAttachmentType" else allowed
        assert len(element) == 0 and (not allowed or element.text in allowed), f"{path} is {element.text!r}"


def check_structure(element, shape, path: str) -> None:
    in_body = {name: one for name, one in shape.members.items() if not {"location", "xmlAttribute"} & one.serialization.keys()}
    by_tag, seen = {member.serialization.get("name", name): name for name, member in in_body.items()}, set()
    for child in element:
        tag = child.tag.rpartition("}")[2]
        assert tag in by_tag, f"{path} has the unknown element {tag}"
        member = in_body[by_tag[tag]]
        assert by_tag[tag] not in seen or member.serialization.get("flattened"), f"{path} has {tag} twice"
        seen.add(by_tag[tag])
        check_element(child, member, f"{path}.{tag}")
    lacking = {name for name in shape.required_members if name in in_body} - seen
    assert not lacking, f"{path} lacks {lacking}"
