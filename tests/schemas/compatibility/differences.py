"""Why Apicurio 2.3.1 disagrees with Millstream, which follows Confluent's registry, about some edits."""


def both_ways(*edits: str) -> list[str]:
    return [*edits, *(f"undo {edit}" for edit in edits)]


# By format: the side that alone refuses, the reason, and the edits.
DIFFERENCES: dict[str, list[tuple[str, str, list[str]]]] = {
    "protobuf": [
        (
            "Apicurio",
            "it protects generated code, so a field keeps its name and its number",
            both_ways("rename_field", "renumber_field"),
        ),
        (
            "Apicurio",
            "it wants the same type and label, even where the encoding is the same",
            both_ways("change_scalar_within_family", "change_enum_to_integer", "repeat_optional_string_or_message"),
        ),
        (
            "Apicurio",
            "Confluent's rules compare a label only if both fields state one",
            both_ways("label_implicit_field"),
        ),
        (
            "Apicurio",
            "it lets no field, constant or method go, although a reader skips what it does not know",
            ["undo add_field", "undo add_oneof", "undo add_constant", "undo add_method", "remove_and_reserve_field"],
        ),
        ("Apicurio", "Confluent's rules ignore reserved numbers and names", ["undo remove_and_reserve_field"]),
        ("Millstream", "Apicurio ignores the package", both_ways("change_package")),
        (
            "Millstream",
            "Apicurio ignores oneofs, which drop all but one of the fields that the writer has set",
            ["move_two_fields_to_new_oneof", "move_field_to_existing_oneof"],
        ),
        (
            "Millstream",
            "Apicurio overlooks a message without fields",
            ["undo add_empty_message", "add_required_field"],
        ),
    ],
    "json": [
        ("Apicurio", "Confluent's rules take `format` for an annotation", ["add_format"]),
        (
            "Apicurio",
            "Confluent's rules let a default stand in for a required property",
            ["add_required_property_with_default"],
        ),
        (
            "Apicurio",
            "it does not see that a union includes the old type",
            ["allow_null_in_type", "allow_null_by_one_of"],
        ),
        (
            "Apicurio",
            "it does not see that `additionalProperties` covers a removed property",
            ["undo add_property_like_the_others"],
        ),
        (
            "Millstream",
            "Apicurio ignores an inclusive bound beside an exclusive one",
            ["add_bound", "tighten_bound"],
        ),
    ],
}
