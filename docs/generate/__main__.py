from docs.generate import renewed_pages

for page, text in renewed_pages():
    if page.read_text("utf-8") != text:
        page.write_text(text, "utf-8")
        print(f"renewed {page}")
