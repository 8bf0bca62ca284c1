# Prints the targets that have a description, in the groups of the Makefile's HELP_GROUPS.

/^[a-z0-9-]+:.*## / {
    names[++target_count] = $1
    descriptions[$1] = $2
}

function lines_matching(pattern,    lines, target, name) {
    for (target = 1; target <= target_count; target++) {
        name = names[target]
        if (name ~ ("^" pattern "$") && !(name in listed)) {
            listed[name] = 1
            lines = lines sprintf("  %-19s %s\n", name, descriptions[name])
        }
    }
    return lines
}

END {
    group_count = split(groups, group_list, "; *")
    for (group = 1; group <= group_count; group++) {
        split(group_list[group], title_and_patterns, ":")
        pattern_count = split(title_and_patterns[2], patterns, " ")
        text = ""
        for (each = 1; each <= pattern_count; each++)
            text = text lines_matching(patterns[each])
        if (text != "")
            printf "%s%s\n%s", (group > 1 ? "\n" : ""), title_and_patterns[1], text
    }
}
