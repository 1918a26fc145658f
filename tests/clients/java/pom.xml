<?xml version="1.0" encoding="UTF-8"?>
<!-- Only lists the libraries. `java` runs Clients.java without a build. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>holdfast</groupId>
  <artifactId>vault-client-java</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>io.github.jopenlibs</groupId>
      <artifactId>vault-java-driver</artifactId>
      <version>6.2.0</version>
    </dependency>
    <dependency>
      <groupId>org.springframework.vault</groupId>
      <artifactId>spring-vault-core</artifactId>
      <version>3.2.0</version>
    </dependency>
  </dependencies>
</project>
